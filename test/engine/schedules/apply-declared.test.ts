import { describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import { createDeclared } from '../../../shared/dispatch/declarations.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { queueSettings } from '../../../shared/queues/schemas.ts';
import type { QueueDocument } from '../../../shared/queues/schemas.ts';
import type { QueueOptions } from '../../../shared/queues/settings.ts';
import type { Schedule } from '../../../shared/schedules/schemas.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import { useApp } from '../../support/app.ts';
import { untilBlocked } from '../../support/locks.ts';
import { declare } from './support/declare.ts';
import type { Declarations, DeclaredSchedule } from './support/declare.ts';
import { TICKING_APP, withSchedules } from './support/with-schedules.ts';

const app = await useApp(TICKING_APP);
const db = app.database;
const schedules = withSchedules(app);

const NIGHTLY: DeclaredSchedule = {
  name: 'nightly',
  cron: '0 2 * * *',
  timeZone: 'Europe/Oslo',
  queue: 'reports',
  type: 'report',
};
const SHOP: Declarations = {
  app: 'shop',
  schedules: [NIGHTLY],
  queues: { emails: { concurrency: 5, rateLimit: { units: 100, per: '1 min' } } },
};

const apply = async (changes: Partial<Declarations> = {}) => {
  const { changed, notApplied } = await declare(db.sql, { ...SHOP, ...changes });
  return { changed, notApplied };
};
const schedule = async (name = 'nightly') =>
  await callValue<'get_schedule', Schedule | null>(db.sql, 'get_schedule', { name });
const queue = async (name = 'emails') =>
  await callValue<'queue_document', QueueDocument | null>(db.sql, 'queue_document', {
    queue: name,
  });

/** All rows that a call could change, with the transactions that wrote them. */
async function rows(): Promise<unknown> {
  const { rows: found } = await db.pool.query(
    `select
       (select jsonb_agg(to_jsonb(s) || jsonb_build_object('xmin', s.xmin::text) order by s.name) from leasehold.schedules s) as schedules,
       (select jsonb_agg(to_jsonb(q) || jsonb_build_object('xmin', q.xmin::text) order by q.name) from leasehold.queues q) as queues,
       (select count(*)::int from leasehold.queue_events) as events`,
  );
  return found[0];
}

describe('schedules and limits in the code', () => {
  test('are written once, and a repeated call writes and logs nothing', async () => {
    expect(await apply()).toEqual({ changed: true, notApplied: [] });
    expect(await schedule()).toMatchObject({
      cron: '0 2 * * *',
      time_zone: 'Europe/Oslo',
      payload: null,
      max_attempts: null,
      created_by: 'code:shop',
    });
    expect(await queue()).toMatchObject({
      concurrency: 5,
      rate_limit_units: 100,
      rate_limit_per_ms: 60_000,
    });
    const before = await rows();
    expect(await apply()).toEqual({ changed: false, notApplied: [] });
    expect(await rows()).toEqual(before);
  });

  test('are written by only one of two processes that start together', async () => {
    const { pool, sql } = db;
    const first = await pool.connect();
    await first.query('begin');
    await first.query('select * from leasehold.apply_declarations($1, $2, $3)', [
      'shop',
      {},
      { emails: { concurrency: 5 } },
    ]);
    const second = declare(sql, {
      app: 'shop',
      schedules: [],
      queues: { emails: { concurrency: 5 } },
    });
    await untilBlocked(db.pool);
    await first.query('commit');
    first.release();
    expect(await second).toMatchObject({ changed: false, notApplied: [] });
    const { rows: events } = await pool.query(
      `select actor from leasehold.queue_events where queue = 'emails' and details @@ '$.fields.size() == 1 && $.fields[0].new == 5'`,
    );
    expect(events).toEqual([{ actor: 'code:shop' }]);
  });

  test('a wrong line is refused by name, and nothing is written', async () => {
    for (const [changes, message] of [
      [
        { schedules: [{ ...NIGHTLY, cron: '61 * * * *' }] },
        'The cron of "nightly" has an invalid minute',
      ],
      [{ schedules: [{ ...NIGHTLY, timeZone: 'Oslo' }] }, 'The timeZone of "nightly" must be'],
      [{ queues: { emails: { concurrency: 0 } } }, 'The concurrency of queue "emails" must be'],
      [
        { queues: { emails: { speed: 1 } as object } },
        'The speed of queue "emails" is not a setting: use lease, timeout,',
      ],
      [
        { queues: { emails: { retention: 30 } as object } },
        'The retention of queue "emails" must be a duration from "1 days" to "3650 days"',
      ],
      [
        { queues: { emails: { rateLimit: { units: 1 } } as object } },
        'The rateLimit.per of queue "emails" must be a duration',
      ],
      [
        { queues: { emails: { backoff: null } as object } },
        'The backoff of queue "emails" must be',
      ],
      [
        { queues: { emails: { delivery: 'mail' } as object } },
        'The delivery of queue "emails" must be "handler" or "pull"',
      ],
    ] as const) {
      await expect(apply(changes)).rejects.toThrow(message);
    }
    expect(await schedule()).toBeNull();
  });
});

describe('a schedule in the code', () => {
  test('gets its next time from the next tick, and no job before it', async () => {
    await apply();
    await fireSchedules(app.deps());
    expect(await schedules.fired('nightly')).toEqual([]);
    expect(Date.parse((await schedule())?.next_slot_at ?? '')).toBeGreaterThan(Date.now());
  });

  test('stays paused, even if its line changes or leaves the code for a while', async () => {
    await apply();
    await callValue(db.sql, 'set_schedule_paused', {
      name: 'nightly',
      paused: true,
      actor: 'maria',
    });
    await apply({ schedules: [{ ...NIGHTLY, cron: '0 3 * * *' }] });
    expect(await schedule()).toMatchObject({ paused: true, cron: '0 3 * * *' });
    await apply({ schedules: [] });
    await apply();
    expect(await schedule()).toMatchObject({ paused: true, cron: '0 2 * * *' });
  });

  test('passes to another app that has it when it leaves the code of its owner', async () => {
    await apply();
    await apply({ app: 'office' });
    await apply({ schedules: [] });
    await apply({ app: 'office' });
    expect(await schedule()).toMatchObject({ created_by: 'code:office' });
    await apply({ app: 'office', schedules: [] });
    expect(await schedule()).toBeNull();
  });

  test('is not deleted by an app without a name that does not run its type', async () => {
    const { app: _app, ...nameless } = SHOP;
    await declare(db.sql, nameless);
    await declare(db.sql, { ...nameless, schedules: [] });
    expect(await schedule()).toMatchObject({ created_by: 'code' });
  });

  test('comes back after a person has deleted it', async () => {
    await apply();
    await callValue(db.sql, 'delete_schedule', { name: 'nightly', actor: 'maria' });
    expect(await apply()).toMatchObject({ changed: true });
    expect(await schedule()).toBeDefined();
  });

  test('does not replace or delete one that a person has made with the same name', async () => {
    await schedules.put('nightly', { cron: '0 5 * * *' });
    expect(await apply()).toMatchObject({ notApplied: ['nightly'] });
    expect(await apply()).toEqual({ changed: false, notApplied: ['nightly'] });
    await apply({ schedules: [] });
    expect(await schedule()).toMatchObject({ cron: '0 5 * * *' });
  });
});

describe('a limit in the code', () => {
  test('leaves other settings alone, and does not undo what a person has changed', async () => {
    const { sql } = db;
    await callValue(sql, 'configure_queue', {
      queue: 'emails',
      settings: { weight: 7 },
      actor: 'maria',
    });
    await apply();
    await callValue(sql, 'configure_queue', {
      queue: 'emails',
      settings: { concurrency: 1 },
      actor: 'maria',
    });
    await apply({ queues: { emails: { concurrency: 5, rateLimit: null } } });
    expect(await queue()).toMatchObject({ concurrency: 1, rate_limit_units: null, weight: 7 });
    await apply({ queues: { emails: { concurrency: 6 } } });
    expect(await queue()).toMatchObject({ concurrency: 6, weight: 7 });
  });

  test('stays changed when another app declares other limits of the same queue', async () => {
    const { sql } = db;
    await apply({ queues: { emails: { concurrency: 5 } } });
    await apply({ app: 'blog', schedules: [], queues: { emails: { timeout: '1 h' } } });
    await callValue(sql, 'configure_queue', {
      queue: 'emails',
      settings: { concurrency: 1 },
      actor: 'maria',
    });
    await apply({ queues: { emails: { concurrency: 5 } } });
    await apply({ app: 'blog', schedules: [], queues: { emails: { timeout: '1 h' } } });
    expect(await queue()).toMatchObject({ concurrency: 1, timeout_seconds: 3600 });
  });

  test('applies again after its queue was deleted', async () => {
    await apply();
    expect(
      await callValue(db.sql, 'delete_queue', { queue: 'emails', actor: 'maria' }),
    ).toBeDefined();
    await apply();
    expect(await queue()).toMatchObject({ concurrency: 5 });
  });

  test('can have every setting of the API and of the database, by the same words', async () => {
    const all: Required<QueueOptions> = {
      concurrency: 6,
      rateLimit: { units: 7, per: '1 hour' },
      weight: 8,
      keyMode: 'fair',
      keyConcurrency: 2,
      keyAfterDeath: 'continue',
      timeout: '1 hour',
      lease: '1500 ms',
      maxAttempts: 9,
      maxErrors: 4,
      maxCrashes: 4,
      backoff: { initial: '1 s', max: '5 min', jitter: 0.25 },
      retryFor: '1 day',
      sla: '10 min',
      onExhausted: 'escalate',
      escalateAfter: 5,
      maxSnoozes: 10,
      deadRetention: '30 days',
      delivery: 'pull',
      retention: '2 weeks',
    };
    const stored = {
      concurrency: 6,
      rate_limit_units: 7,
      rate_limit_per_ms: 3_600_000,
      weight: 8,
      key_mode: 'fair',
      key_concurrency: 2,
      key_after_death: 'continue',
      timeout_seconds: 3600,
      lease_seconds: 2,
      max_attempts: 9,
      max_errors: 4,
      max_crashes: 4,
      backoff_initial_ms: 1000,
      backoff_max_ms: 300_000,
      backoff_factor: 2,
      backoff_jitter: 0.25,
      retry_for_seconds: 86_400,
      sla_seconds: 600,
      on_exhausted: 'escalate',
      escalate_after: 5,
      max_snoozes: 10,
      dead_retention_days: 30,
      delivery: 'pull',
      retention_days: 14,
    };
    await apply({ queues: { all } });
    const {
      name: _name,
      paused: _paused,
      created_at: _at,
      ...settings
    } = (await queue('all')) ?? {};
    expect(settings).toEqual(stored);
    expect(Object.keys(queueSettings.shape).toSorted()).toEqual(Object.keys(stored).toSorted());

    await apply({ queues: { all: { concurrency: null, rateLimit: null } } });
    expect(await queue('all')).toMatchObject({
      concurrency: null,
      rate_limit_units: null,
    });
  });
});

test('the hash changes with the declarations, but not with their order', () => {
  const job = (type: string, cron = '0 2 * * *') => defineJob({ type, cron, run: () => 1 });
  const app = { name: 'shop', jobs: [job('a'), job('b')], queues: SHOP.queues };
  const [hash, reordered, ...others] = [
    {},
    { jobs: app.jobs.toReversed() },
    { name: 'office' },
    { jobs: [] },
    { jobs: [job('a', '1 2 * * *'), job('b')] },
    { queues: {} },
    { queues: { emails: { concurrency: 6 } } },
  ].map((changes) => createDeclared({ ...app, ...changes }).hash);
  expect(reordered).toBe(hash);
  expect(new Set([hash, ...others]).size).toBe(others.length + 1);
});
