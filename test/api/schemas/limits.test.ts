import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { JOB_API } from '../../../shared/api/jobs.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import {
  DEFAULT_PAGE_SIZE,
  MAX_ATTEMPTS,
  MAX_JOB_HEADERS_BYTES,
  MAX_JOBS_PER_INVOCATION,
  MAX_LEASE_SECONDS,
  MAX_PAGE_SIZE,
  MAX_PROGRESS_CHARS,
  MAX_QUEUE_NAME_CHARS,
  MAX_RUN_SECONDS,
  MAX_SCHEMA_VERSION,
  MAX_TYPE_NAME_CHARS,
  MIN_AUTH_SECRET_BYTES,
  MIN_LEASE_SECONDS,
} from '../../../shared/lib/limits.ts';
import { parseWith } from '../../../shared/lib/parse.ts';
import { Progress } from '../../../shared/leases/lease.ts';
import { ManualClock } from '../../support/manual-clock.ts';

const JOB = { queue: 'q', type: 't', payload: null };

describe('each field of a job can reach its limit, but not exceed it', () => {
  test.each<[string, (amount: number) => unknown, number]>([
    ['queue', (chars) => 'q'.repeat(chars), MAX_QUEUE_NAME_CHARS],
    ['type', (chars) => 't'.repeat(chars), MAX_TYPE_NAME_CHARS],
    ['max_attempts', (amount) => amount, MAX_ATTEMPTS],
    ['schema_version', (amount) => amount, MAX_SCHEMA_VERSION],
    ['headers', (bytes) => ({ a: 'v'.repeat(bytes - '{"a":""}'.length) }), MAX_JOB_HEADERS_BYTES],
  ])('%s', (field, value, limit) => {
    const taken = (amount: number): boolean =>
      parseWith(JOB_API.enqueueJob.body, { ...JOB, [field]: value(amount) }).ok;
    expect([taken(limit), taken(limit + 1)]).toEqual([true, false]);
  });
});

test('a page has a default size and a largest size', () => {
  expect(parseWith(JOB_API.listJobs.query, {})).toMatchObject({
    value: { limit: DEFAULT_PAGE_SIZE },
  });
  const taken = (limit: number): boolean =>
    parseWith(JOB_API.listJobs.query, { limit: String(limit) }).ok;
  expect([taken(1), taken(MAX_PAGE_SIZE), taken(MAX_PAGE_SIZE + 1)]).toEqual([true, true, false]);
});

describe('the times of a handler must be within their limits', () => {
  test.each([
    ['lease', MIN_LEASE_SECONDS, MAX_LEASE_SECONDS],
    ['progressEvery', 1, MAX_RUN_SECONDS],
    ['timeout', 1, MAX_RUN_SECONDS],
  ])('%s', (field, least, most) => {
    const load = (seconds: number) => () =>
      createRegistry([
        defineJob({
          queue: JOB.queue,
          type: JOB.type,
          schema: z.unknown(),
          run: () => undefined,
          [field]: `${seconds} s`,
        }),
      ]);
    for (const seconds of [least, most]) expect(load(seconds)).not.toThrow();
    for (const seconds of [least - 1, most + 1]) expect(load(seconds)).toThrow(field);
  });

  test('without its own lease time, a handler uses that of the queue', () => {
    const plain = defineJob({
      queue: JOB.queue,
      type: JOB.type,
      schema: z.unknown(),
      run: () => undefined,
    });
    expect(createRegistry([plain]).getQueue(JOB.queue)?.leaseSeconds).toBeUndefined();
  });
});

test('a progress text is cut to its largest length', () => {
  const progress = new Progress(new ManualClock(), 1);
  progress.report('p'.repeat(MAX_PROGRESS_CHARS));
  expect(progress.takeEvidence().progress).toBe('p'.repeat(MAX_PROGRESS_CHARS));
  progress.report('p'.repeat(MAX_PROGRESS_CHARS + 1));
  expect(progress.takeEvidence().progress).toHaveLength(MAX_PROGRESS_CHARS);
});

const VARIABLES = {
  DATABASE_URL: 'postgres://app:pw@ep-x.eu.aws.neon.tech/jobs',
  LEASEHOLD_AUTH_SECRET: 's'.repeat(MIN_AUTH_SECRET_BYTES),
};

test('C.2 the jobs per invocation are those of the host by default, and have a limit', () => {
  const load = (jobs: unknown) => parseConfig(VARIABLES, { jobsPerInvocation: jobs as number });
  expect(parseConfig(VARIABLES).jobsPerInvocation).toBeUndefined();
  for (const jobs of [1, 7, MAX_JOBS_PER_INVOCATION]) {
    expect(load(jobs)).toMatchObject({ jobsPerInvocation: jobs });
  }
  for (const jobs of [0, -1, 1.5, MAX_JOBS_PER_INVOCATION + 1, 1e9, '7', true]) {
    expect(() => load(jobs)).toThrow('jobsPerInvocation must be an integer from 1 to 100');
  }
});

test('the length of the token secret is counted in bytes', () => {
  const load = (secret: string) => () =>
    parseConfig({ ...VARIABLES, LEASEHOLD_AUTH_SECRET: secret });
  expect(load('é'.repeat(MIN_AUTH_SECRET_BYTES / 2))).not.toThrow();
  expect(load('s'.repeat(MIN_AUTH_SECRET_BYTES - 1))).toThrow('LEASEHOLD_AUTH_SECRET');
});
