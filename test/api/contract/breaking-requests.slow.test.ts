import { describe, expect, test } from 'vitest';

import { breakingChanges } from '../../../infra/generate/openapi/breaking-changes.ts';
import { at, changeDocument, enqueue, field, schema, set } from './support/bent.ts';
import type { EditableDocument } from './support/bent.ts';
import { GENERATED } from '../../../infra/generate/openapi/documents.ts';

type Bend = (document: EditableDocument) => void;

const BREAKING: readonly (readonly [name: string, bend: Bend, expected: string])[] = [
  [
    'a removed route',
    (d) => delete at(d, 'paths', '/v1/jobs/{id}')['get'],
    'GET /v1/jobs/{id}: the route is gone',
  ],
  [
    'a removed path',
    (d) => delete at(d, 'paths')['/v1/claims'],
    'POST /v1/claims: the route is gone',
  ],
  [
    'another scope',
    (d) => set(enqueue(d), 'security', [{ bearer: ['operate'] }]),
    'POST /v1/jobs: who may call it has changed, [{"bearer":["enqueue"]}] → [{"bearer":["operate"]}]',
  ],
  [
    'a scope where there was none',
    (d) => set(at(d, 'paths', '/v1/health', 'get'), 'security', [{ bearer: ['read'] }]),
    'GET /v1/health: who may call it has changed',
  ],
  [
    'another operationId',
    (d) => set(enqueue(d), 'operationId', 'addJob'),
    'POST /v1/jobs: operationId "enqueueJob" → "addJob"',
  ],
  [
    'a removed parameter',
    (d) =>
      at(d, 'paths', '/v1/jobs', 'get', 'parameters')['0'] &&
      set(at(d, 'paths', '/v1/jobs', 'get'), 'parameters', []),
    'GET /v1/jobs: query parameter state is gone',
  ],
  [
    'a new required parameter',
    (d) =>
      set(at(d, 'paths', '/v1/jobs', 'get'), 'parameters', [
        ...(at(d, 'paths', '/v1/jobs', 'get')['parameters'] as unknown as object[]),
        { name: 'team', in: 'query', required: true, schema: {} },
      ]),
    'GET /v1/jobs: query parameter team is required from now on',
  ],
  [
    'a shorter page',
    (d) => {
      const parameters = Object.values(at(d, 'paths', '/v1/jobs', 'get', 'parameters'));
      const limit = parameters.find((one) => at(one)['name'] === 'limit');
      set(at(limit, 'schema'), 'maximum', 100);
    },
    'GET /v1/jobs: query parameter limit: maximum 200 → 100',
  ],
  [
    'an idempotency key that becomes required',
    (d) => set(at(d, 'components', 'parameters', 'IdempotencyKey'), 'required', true),
    'POST /v1/jobs: header parameter Idempotency-Key is required from now on',
  ],
  [
    'a new required field of a request',
    (d) => set(schema(d, 'EnqueueRequest'), 'required', ['queue', 'type', 'payload', 'priority']),
    'POST /v1/jobs: body.priority: is required from now on',
  ],
  [
    'a removed field of a request',
    (d) => delete at(schema(d, 'EnqueueRequest'), 'properties')['tags'],
    'POST /v1/jobs: body.tags: is refused from now on',
  ],
  [
    'a removed field of a request inside a list',
    (d) => delete at(schema(d, 'EnqueueRequest'), 'properties')['tags'],
    'POST /v1/jobs/batch: body.jobs[].tags: is refused from now on',
  ],
  [
    'a smaller maximum',
    (d) => set(field(d, 'EnqueueRequest', 'delay_seconds'), 'maximum', 60),
    'POST /v1/jobs: body.delay_seconds: maximum 316224000 → 60',
  ],
  [
    'a larger minimum',
    (d) => set(field(d, 'ClaimRequest', 'lease_seconds'), 'minimum', 5),
    'POST /v1/queues/{queue}/claims: body.lease_seconds: minimum 1 → 5',
  ],
  [
    'a shorter text',
    (d) => set(field(d, 'EnqueueRequest', 'queue'), 'maxLength', 64),
    'POST /v1/jobs: body.queue: maxLength 128 → 64',
  ],
  [
    'a smaller payload',
    (d) => set(field(d, 'EnqueueRequest', 'payload'), 'x-max-bytes', 1024),
    'POST /v1/jobs: body.payload: x-max-bytes 1048576 → 1024',
  ],
  [
    'a smaller batch',
    (d) => set(field(d, 'EnqueueBatchRequest', 'jobs'), 'maxItems', 10),
    'POST /v1/jobs/batch: body.jobs: maxItems 10000 → 10',
  ],
  [
    'another pattern',
    (d) => set(field(d, 'HeartbeatRequest', 'fencing_token'), 'pattern', '^[0-9]$'),
    'POST /v1/leases/{id}/heartbeat: body.fencing_token: pattern',
  ],
  [
    'a removed value',
    (d) => set(field(d, 'EnqueueRequest', 'priority'), 'enum', ['urgent', 'high', 'normal']),
    'POST /v1/jobs: body.priority: the value "low" is refused from now on',
  ],
  [
    'a narrower type',
    (d) => set(field(d, 'EnqueueRequest', 'delay_seconds'), 'type', 'integer'),
    'POST /v1/jobs: body.delay_seconds: type "number" → "integer"',
  ],
  [
    'null that is no longer allowed',
    (d) =>
      set(at(schema(d, 'QueueSettings'), 'properties'), 'rate_limit_units', { type: 'integer' }),
    'PUT /v1/queues/{queue}: body.rate_limit_units: type "null" → "integer"',
  ],
  [
    'fields that must go together',
    (d) => set(schema(d, 'EnqueueRequest'), 'dependentRequired', { tags: ['priority'] }),
    'POST /v1/jobs: body: dependentRequired',
  ],
  [
    'a body that becomes required',
    (d) => set(at(d, 'paths', '/v1/queues/{queue}/pause', 'post', 'requestBody'), 'required', true),
    'POST /v1/queues/{queue}/pause: body is required from now on',
  ],
  [
    'a route that becomes internal',
    (d) => set(enqueue(d), 'x-internal', true),
    'POST /v1/jobs: the route is internal from now on',
  ],
  ['a removed body', (d) => delete enqueue(d)['requestBody'], 'POST /v1/jobs: body is gone'],
];

const COMPATIBLE: readonly (readonly [name: string, bend: Bend])[] = [
  ['a removed internal route', (d) => delete at(d, 'paths')['/v1/stats']],
  ['no change', () => undefined],
  ['a new route', (d) => set(at(d, 'paths'), '/v2/jobs', at(d, 'paths', '/v1/jobs'))],
  [
    'a new optional parameter',
    (d) =>
      set(at(d, 'paths', '/v1/jobs', 'get'), 'parameters', [
        ...(at(d, 'paths', '/v1/jobs', 'get')['parameters'] as unknown as object[]),
        { name: 'team', in: 'query', required: false, schema: {} },
      ]),
  ],
  [
    'a new optional field of a request',
    (d) => set(at(schema(d, 'EnqueueRequest'), 'properties'), 'team', { type: 'string' }),
  ],
  [
    'a field of a request that is no longer required',
    (d) => set(schema(d, 'EnqueueRequest'), 'required', ['payload']),
  ],
  [
    'a larger maximum',
    (d) => set(field(d, 'EnqueueRequest', 'delay_seconds'), 'maximum', 999_999_999),
  ],
  ['no maximum at all', (d) => delete field(d, 'EnqueueRequest', 'queue')['maxLength']],
  ['a removed pattern', (d) => delete field(d, 'EnqueueRequest', 'dedup_key')['pattern']],
  [
    'a new value in a request',
    (d) =>
      set(field(d, 'EnqueueRequest', 'priority'), 'enum', [
        'urgent',
        'high',
        'normal',
        'low',
        'idle',
      ]),
  ],
  [
    'a field that may now be null',
    (d) =>
      set(at(schema(d, 'EnqueueRequest'), 'properties'), 'run_at', {
        anyOf: [{ type: 'string', format: 'date-time' }, { type: 'null' }],
      }),
  ],
  ['a new summary', (d) => set(enqueue(d), 'summary', 'Enqueue')],
  [
    'a renamed schema',
    (d) => {
      set(at(d, 'components', 'schemas'), 'NewJob', schema(d, 'EnqueueRequest'));
      set(at(enqueue(d), 'requestBody', 'content', 'application/json'), 'schema', {
        $ref: '#/components/schemas/NewJob',
      });
    },
  ],
];

describe('S2.9 reports a change of a route or request that breaks clients', () => {
  test.each(BREAKING)('%s', (_name, bend, expected) => {
    const changes = breakingChanges(GENERATED, changeDocument(bend));
    expect(changes.filter((change) => change.startsWith(expected))).not.toEqual([]);
  });
});

describe('S2.9 accepts a change of a route or request that breaks no client', () => {
  test.each(COMPATIBLE)('%s', (_name, bend) => {
    expect(breakingChanges(GENERATED, changeDocument(bend))).toEqual([]);
  });
});
