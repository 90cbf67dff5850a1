import { describe, expect, test } from 'vitest';
import type { z } from 'zod';

import { ACTION_API } from '../../../shared/api/actions.ts';
import { JOB_API } from '../../../shared/api/jobs.ts';
import { LEASE_API } from '../../../shared/api/leases.ts';
import { CLAIM_API } from '../../../shared/api/claims.ts';
import {
  MAX_CLAIM_BATCH,
  MAX_CLAIM_QUEUES,
  MAX_DELAY_SECONDS,
  MAX_ERROR_CODE_CHARS,
  MAX_KEY_CHARS,
  MAX_LEASE_SECONDS,
  MAX_MATCHING_JOBS,
  MAX_NOTE_CHARS,
  MAX_PROGRESS_CHARS,
  MAX_REASON_CHARS,
  MAX_RESULT_PROBLEM_CHARS,
  MAX_RETRIES_PER_SECOND,
  MAX_RETRY_AFTER_SECONDS,
  MAX_SECONDS_PER_JOB,
  MAX_RESOLVED_JOBS,
  MAX_STEP_INPUT_BYTES,
  MAX_TAG_CHARS,
  MAX_TAGS,
  MAX_WAIT_SECONDS,
  MAX_WEIGHT,
  MIN_SNOOZE_SECONDS,
} from '../../../shared/lib/limits.ts';
import { parseWith } from '../../../shared/lib/parse.ts';
import { DEAD_JOB_API } from '../../../shared/api/escalation.ts';
import { QUEUE_API } from '../../../shared/api/queues.ts';
import { STEP_API } from '../../../shared/api/steps.ts';

const claimRequest = CLAIM_API.claimFromQueue.body;
const claimQueuesRequest = CLAIM_API.claimFromQueues.body;
const enqueueRequest = JOB_API.enqueueJob.body;
const rescheduleRequest = ACTION_API.rescheduleJob.body;
const waitQuery = JOB_API.getJob.query;
const heartbeatRequest = LEASE_API.heartbeatLease.body;
const completeRequest = LEASE_API.completeLease.body;
const failRequest = LEASE_API.failLease.body;
const cancelRequest = ACTION_API.cancelJobs.body;
const escalateRequest = LEASE_API.escalateLease.body;
const releaseRequest = LEASE_API.releaseLease.body;
const snoozeRequest = LEASE_API.snoozeLease.body;
const queueSettingsRequest = QUEUE_API.putQueue.body;
const retryRequest = ACTION_API.retryJobs.body;
const noteDeadJobRequest = DEAD_JOB_API.noteDeadJob.body;
const resolveStepRequest = STEP_API.resolveStep.body;
const listDeadJobsQuery = DEAD_JOB_API.listDeadJobs.query;

const JOB = { queue: 'q', type: 't', payload: null };
const HELD = { fencing_token: '1' };
const ID = '01900000-0000-7000-8000-000000000001';
const ERROR = { code: 'c', message: 'm' };

/** A value whose JSON has exactly this many bytes. */
const jsonOf = (bytes: number): string => 'x'.repeat(bytes - 2);

type Row = readonly [schema: z.ZodType, base: object, field: string, at: unknown, over: unknown];

/** Each row: the field accepts the first value, and refuses the second one by name. */
const EDGES: readonly Row[] = [
  [enqueueRequest, JOB, 'ordering_key', '🐘'.repeat(MAX_KEY_CHARS), 'k'.repeat(MAX_KEY_CHARS + 1)],
  [enqueueRequest, JOB, 'dedup_key', '🐘'.repeat(MAX_KEY_CHARS), ''],
  [enqueueRequest, JOB, 'tags', Array(MAX_TAGS).fill('t'), Array(MAX_TAGS + 1).fill('t')],
  [enqueueRequest, JOB, 'max_errors', 100, 101],
  [enqueueRequest, JOB, 'max_crashes', 100, 101],
  [enqueueRequest, JOB, 'retry_for_seconds', MAX_DELAY_SECONDS, MAX_DELAY_SECONDS + 1],
  // A time in the past means "now". Text that is not a time is refused.
  [enqueueRequest, JOB, 'run_at', '0000-01-01T00:00:00Z', '2030-01-01'],
  [enqueueRequest, JOB, 'run_at', '2030-01-01T00:00:00+23:59', '2030-01-01T00:00:00'],
  [claimRequest, {}, 'lease_seconds', MAX_LEASE_SECONDS, MAX_LEASE_SECONDS + 1],
  [claimRequest, {}, 'lease_seconds', 1, 0],
  [claimRequest, {}, 'limit', MAX_CLAIM_BATCH, MAX_CLAIM_BATCH + 1],
  [claimRequest, {}, 'limit', 1, 0],
  [claimRequest, {}, 'seconds_per_job', MAX_SECONDS_PER_JOB, MAX_SECONDS_PER_JOB + 1],
  [claimRequest, {}, 'wait', MAX_WAIT_SECONDS, MAX_WAIT_SECONDS + 0.1],
  [claimRequest, {}, 'wait', 0, -0.1],
  [claimRequest, {}, 'claim_id', crypto.randomUUID(), 'mine'],
  [
    claimQueuesRequest,
    {},
    'queues',
    Array.from({ length: MAX_CLAIM_QUEUES }, (_, at) => `q${at}`),
    Array.from({ length: MAX_CLAIM_QUEUES + 1 }, (_, at) => `q${at}`),
  ],
  [claimQueuesRequest, {}, 'queues', ['a', 'b'], ['a', { name: 'a', weight: 2 }]],
  [claimQueuesRequest, {}, 'queues', [{ name: 'a', weight: MAX_WEIGHT }], []],
  [heartbeatRequest, { ...HELD }, 'step', Number.MAX_SAFE_INTEGER, -1],
  [heartbeatRequest, { step: 1 }, 'fencing_token', '9223372036854775807', '9223372036854775808'],
  [heartbeatRequest, { step: 1 }, 'fencing_token', '1', 1],
  [heartbeatRequest, { step: 1 }, 'fencing_token', '1', '0'],
  [failRequest, { ...HELD, error: ERROR }, 'class', 'transient', 'retryable'],
  [snoozeRequest, HELD, 'delay_seconds', MAX_DELAY_SECONDS, 0],
  [snoozeRequest, HELD, 'delay_seconds', MIN_SNOOZE_SECONDS, MIN_SNOOZE_SECONDS - 0.001],
  [snoozeRequest, HELD, 'delay_seconds', MAX_DELAY_SECONDS, MAX_DELAY_SECONDS + 1],
  [rescheduleRequest, { job: ID }, 'priority', 'low', 'lowest'],
  [retryRequest, { reason: 'r' }, 'jobs', Array(MAX_RESOLVED_JOBS).fill(ID), []],
  [retryRequest, { reason: 'r' }, 'jobs', [ID], Array(MAX_RESOLVED_JOBS + 1).fill(ID)],
  [retryRequest, { jobs: [ID] }, 'reason', 'r'.repeat(MAX_REASON_CHARS), ''],
  [retryRequest, { jobs: [ID], reason: 'r' }, 'per_second', MAX_RETRIES_PER_SECOND, 0],
  [
    retryRequest,
    { filter: { queue: 'q' }, reason: 'r' },
    'expected_count',
    MAX_MATCHING_JOBS,
    MAX_MATCHING_JOBS + 1,
  ],
  [retryRequest, { expected_count: 1, reason: 'r' }, 'filter', { type: 't' }, {}],
  [noteDeadJobRequest, {}, 'note', 'n'.repeat(MAX_NOTE_CHARS), 1],
  [noteDeadJobRequest, {}, 'owner', 'o'.repeat(200), ''],
  [
    resolveStepRequest,
    { name: 'n', happened: true },
    'result',
    jsonOf(MAX_STEP_INPUT_BYTES),
    jsonOf(MAX_STEP_INPUT_BYTES + 1),
  ],
  [resolveStepRequest, { happened: false }, 'name', 'n'.repeat(500), 'n'.repeat(501)],
  [queueSettingsRequest, {}, 'concurrency', 10_000, 10_001],
  [queueSettingsRequest, {}, 'concurrency', null, 0],
  [queueSettingsRequest, {}, 'lease_seconds', 3600, null],
  [queueSettingsRequest, {}, 'timeout_seconds', 86_400, 86_401],
  [queueSettingsRequest, {}, 'backoff_max_ms', 2_592_000_000, 2_592_000_001],
  [queueSettingsRequest, {}, 'rate_limit_per_ms', 100, 99],
  [queueSettingsRequest, {}, 'retention_days', 3650, 3651],
  [queueSettingsRequest, {}, 'weight', 100, 101],
  [queueSettingsRequest, {}, 'key_concurrency', 100, 101],
  [waitQuery, {}, 'wait', '20', '21'],
  [waitQuery, {}, 'wait', '0', '-1'],
  [listDeadJobsQuery, {}, 'limit', '200', '201'],
  [listDeadJobsQuery, {}, 'cursor', `99999999999999999_${ID}`, `999999999999999999_${ID}`],
];

describe('each field accepts its limit, and refuses more', () => {
  test.each(EDGES.map((row, at) => [at, row[2], row] as const))(
    '%i %s',
    (_at, _field, [schema, base, field, edge, over]) => {
      expect(parseWith(schema, { ...base, [field]: edge })).toMatchObject({ ok: true });
      const refused = parseWith(schema, { ...base, [field]: over });
      expect(refused.ok ? [] : refused.problems[0]?.path.split(/[.[]/)[0]).toBe(field);
    },
  );

  test('a tag', () => {
    const tagged = (tag: string): boolean => parseWith(enqueueRequest, { ...JOB, tags: [tag] }).ok;
    expect(tagged('t'.repeat(MAX_TAG_CHARS))).toBe(true);
    for (const tag of ['', 't'.repeat(MAX_TAG_CHARS + 1), 'a\u0007'])
      expect(tagged(tag)).toBe(false);
  });
});

test('a time in any zone becomes UTC', () => {
  const parsed = parseWith(rescheduleRequest, { job: ID, run_at: '2030-01-01T00:00:00.5+23:59' });
  expect(parsed).toEqual({ ok: true, value: { job: ID, run_at: '2029-12-31T00:01:00.500Z' } });
});

test('retrying by filter needs a count and a reason, except in a dry run', () => {
  const parsed = parseWith(retryRequest, { filter: { queue: 'q' } });
  expect(parsed.ok ? [] : parsed.problems.map(({ path }) => path)).toEqual([
    'expected_count',
    'reason',
  ]);
  expect(parseWith(retryRequest, { filter: { queue: 'q' }, dry_run: true }).ok).toBe(true);
});

/** Each row: the field accepts the first value, and stores the second one. */
const CUT: readonly Row[] = [
  [
    heartbeatRequest,
    { ...HELD, step: 1 },
    'progress',
    'p'.repeat(MAX_PROGRESS_CHARS + 1),
    `${'p'.repeat(MAX_PROGRESS_CHARS - 1)}…`,
  ],
  [
    completeRequest,
    HELD,
    'result_problem',
    'r'.repeat(MAX_RESULT_PROBLEM_CHARS + 1),
    `${'r'.repeat(MAX_RESULT_PROBLEM_CHARS - 1)}…`,
  ],
  [
    failRequest,
    HELD,
    'error',
    { code: 'c'.repeat(MAX_ERROR_CODE_CHARS + 1), message: '' },
    {
      code: `${'c'.repeat(MAX_ERROR_CODE_CHARS - 1)}…`,
      message: 'The worker reported no message.',
    },
  ],
  [failRequest, HELD, 'error', 'text', { code: 'unknown', message: 'text' }],
  [failRequest, HELD, 'retry_after_seconds', MAX_RETRY_AFTER_SECONDS + 1, MAX_RETRY_AFTER_SECONDS],
  [failRequest, HELD, 'retry_after_seconds', -1, 0],
  [
    releaseRequest,
    HELD,
    'reason',
    'r'.repeat(MAX_REASON_CHARS + 1),
    `${'r'.repeat(MAX_REASON_CHARS - 1)}…`,
  ],
  [snoozeRequest, { ...HELD, delay_seconds: 1 }, 'reason', 'a\u0000\u001b[1mb', 'a\u001b[1mb'],
  [cancelRequest, { job: ID }, 'reason', null, ''],
  [escalateRequest, HELD, 'question', '\ud800', '\ufffd'],
];

test.each(CUT.map((row, at) => [at, row[2], row] as const))(
  'a report is shortened, not refused: %i %s',
  (_at, _field, [schema, base, field, sent, kept]) => {
    const parsed = parseWith(schema, { ...base, [field]: sent });
    expect(parsed).toMatchObject({ ok: true, value: { [field]: kept } });
  },
);

test('an error keeps all its fields', () => {
  const sent: unknown = JSON.parse(
    '{"fencing_token":"1","error":{"code":"c","message":"m","__proto__":{"a":1}}}',
  );
  const parsed = parseWith(failRequest, sent);
  expect(parsed.ok && JSON.stringify(parsed.value.error)).toContain('"__proto__":{"a":1}');
});

test('fields that exclude each other are refused by name', () => {
  const path = (schema: z.ZodType, value: unknown): string | undefined => {
    const parsed = parseWith(schema, value);
    return parsed.ok ? undefined : parsed.problems[0]?.path;
  };
  expect(path(completeRequest, { ...HELD, result: 1, result_problem: 'x' })).toBe('result_problem');
  expect(path(resolveStepRequest, { name: 'n', happened: false, result: 1 })).toBe('result');
  expect(path(rescheduleRequest, { job: ID })).toBe('$');
  expect(path(noteDeadJobRequest, {})).toBe('$');
});
