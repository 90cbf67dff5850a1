import { describe, expect, test } from 'vitest';

import { breakingChanges } from '../../../infra/generate/openapi/breaking-changes.ts';
import { at, changeDocument, enqueue, field, remove, schema, set } from './support/bent.ts';
import type { EditableDocument } from './support/bent.ts';
import { GENERATED } from '../../../infra/generate/openapi/documents.ts';

type Bend = (document: EditableDocument) => void;

const BREAKING: readonly (readonly [name: string, bend: Bend, expected: string])[] = [
  [
    'a removed answer',
    (d) => delete at(enqueue(d), 'responses')['201'],
    'POST /v1/jobs: answer 201 is gone',
  ],
  [
    'a removed field of an answer',
    (d) => {
      delete at(schema(d, 'Job'), 'properties')['result'];
      set(schema(d, 'Job'), 'required', remove(schema(d, 'Job')['required'], 'result'));
    },
    'GET /v1/jobs/{id}: answer 200: body.result: is gone',
  ],
  [
    'a removed optional field of an answer',
    (d) => delete at(schema(d, 'ActionResult'), 'properties')['next_cursor'],
    'POST /v1/jobs/retry: answer 200: body.next_cursor: is gone',
  ],
  [
    'a field of an answer that may be missing',
    (d) => set(schema(d, 'JobSearchPage'), 'required', ['jobs', 'searched_back_to']),
    'GET /v1/jobs: answer 200: body.next_cursor: may be missing from now on',
  ],
  [
    'a field of an answer that may be null',
    (d) =>
      set(at(schema(d, 'Job'), 'properties'), 'queue', {
        anyOf: [{ type: 'string' }, { type: 'null' }],
      }),
    'GET /v1/jobs/{id}: answer 200: body.queue: type "string" → "null"',
  ],
  [
    'another type in an answer',
    (d) => set(field(d, 'Claim', 'claim_id'), 'type', 'integer'),
    'POST /v1/claims: answer 200: body.claim_id: type "string" → "integer"',
  ],
  [
    'a new value in a closed list',
    (d) => set(field(d, 'EnqueuedJob', 'outcome'), 'enum', ['created', 'exists', 'maybe']),
    'POST /v1/jobs: answer 200: body.outcome: may be "maybe" from now on',
  ],
  [
    'a removed header',
    (d) => set(at(enqueue(d), 'responses', '201'), 'headers', {}),
    'POST /v1/jobs: answer 201: the header Location is gone',
  ],
  [
    'a removed error code',
    (d) =>
      set(
        at(
          d,
          'components',
          'responses',
          'job_id_conflict-or-idempotency_key_in_flight',
          'content',
          'application/problem+json',
          'schema',
          'properties',
          'code',
        ),
        'x-extensible-enum',
        ['idempotency_key_in_flight'],
      ),
    'POST /v1/jobs: answer 409: the error code job_id_conflict is gone',
  ],
  [
    'a removed error status',
    (d) => delete at(enqueue(d), 'responses')['409'],
    'POST /v1/jobs: answer 409: the error code job_id_conflict is gone',
  ],
];

const COMPATIBLE: readonly (readonly [name: string, bend: Bend])[] = [
  [
    'a new field of an answer',
    (d) => {
      set(at(schema(d, 'Job'), 'properties'), 'team', { type: 'string' });
      set(schema(d, 'Job'), 'required', [
        ...(schema(d, 'Job')['required'] as unknown as string[]),
        'team',
      ]);
    },
  ],
  [
    'a new value in an extensible list',
    (d) => set(field(d, 'Job', 'state'), 'x-extensible-enum', ['queued', 'escalated']),
  ],
  [
    'a field that is no longer null',
    (d) =>
      set(at(schema(d, 'Job'), 'properties'), 'manual_retries', {
        type: 'integer',
        minimum: 0,
        maximum: 9007199254740991,
      }),
  ],
  [
    'a new error code',
    (d) =>
      set(
        at(
          d,
          'components',
          'responses',
          'not_found',
          'content',
          'application/problem+json',
          'schema',
          'properties',
          'code',
        ),
        'x-extensible-enum',
        ['not_found', 'gone'],
      ),
  ],
];

describe('S2.9 reports a change of an answer that breaks clients', () => {
  test.each(BREAKING)('%s', (_name, bend, expected) => {
    const changes = breakingChanges(GENERATED, changeDocument(bend));
    expect(changes.filter((change) => change.startsWith(expected))).not.toEqual([]);
  });
});

describe('S2.9 accepts a change of an answer that breaks no client', () => {
  test.each(COMPATIBLE)('%s', (_name, bend) => {
    expect(breakingChanges(GENERATED, changeDocument(bend))).toEqual([]);
  });
});
