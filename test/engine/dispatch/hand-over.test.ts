/** Each change that makes work due, or due sooner, sets the wake-up timer after its commit. */
import { beforeEach, describe, expect, test, vi } from 'vitest';
import { z } from 'zod';

import { handOver } from '../../../shared/dispatch/wake-timer.ts';
import { afterCommit } from '../../../shared/dispatch/wake-ups.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { Snooze, TransientError } from '../../../shared/jobs/errors.ts';
import { useApp } from '../../support/app.ts';
import { addRunning } from '../../support/sql/job-states.ts';
import { addJob, claimJob, report } from '../../api/support/pull.ts';

const MINE = 'mine';
const LEASE_SECONDS = 30;
const SLACK_SECONDS = 3;

/** What the handler does next. */
let run: () => unknown;
const handler = defineJob({
  queue: MINE,
  type: 'task',
  schema: z.unknown(),
  run: () => run(),
});
const app = await useApp({ clock: 'shared', jobs: [handler] });
beforeEach(() => {
  run = () => undefined;
});

async function forget(): Promise<void> {
  await app.backgroundDone();
  app.wakes.length = 0;
  app.launched.length = 0;
  app.deps().sent.watchdogs = [];
}

/** The times requested since the last call, in seconds from now, earliest first. */
async function wakes(): Promise<number[]> {
  await app.backgroundDone();
  return app.wakes.map((at) => (at - Date.now()) / 1000).toSorted((a, b) => a - b);
}

function near(seconds: number): unknown {
  return expect.toSatisfy((value: number) => Math.abs(value - seconds) < SLACK_SECONDS);
}

async function work(): Promise<Record<string, unknown>> {
  const answer = await app.call('POST', '/v1/work', { body: { queue: MINE } });
  return { ...answer.body };
}

describe('S1.16 new jobs', () => {
  test('a delayed job sets the wake-up timer to its time, with one statement and no poke', async () => {
    const before = app.http.endpoint.requests;
    await addJob(app, MINE, { delay_seconds: 90 });
    expect(await wakes()).toEqual([near(90)]);
    expect(app.http.endpoint.requests - before).toBeLessThanOrEqual(2); // the schema is checked once per isolate
    expect(app.launched).toEqual([]);
  });

  test('a job that is due now sends a poke and sets no timer', async () => {
    await addJob(app, MINE);
    expect(await wakes()).toEqual([]);
    expect(app.launched).toEqual([{ task: 'work', queue: MINE }]);
  });

  test('a batch sets the wake-up timer once, to its earliest time', async () => {
    const jobs = [300, 60, 120].map((seconds) => ({
      queue: MINE,
      type: 'task',
      payload: 1,
      delay_seconds: seconds,
    }));
    await app.call('POST', '/v1/jobs/batch', { body: { jobs } });
    expect(await wakes()).toEqual([near(60)]);
  });

  test('jobs in queues without a handler here wake nothing', async () => {
    await addJob(app, 'elsewhere', { delay_seconds: 90 });
    await addJob(app, 'elsewhere');
    expect(await wakes()).toEqual([]);
    expect(app.launched).toEqual([]);
  });
});

describe('S1.16 attempts', () => {
  test('each claim sets the wake-up timer to the end of its lease', async () => {
    await addJob(app, MINE);
    await forget();
    await work();
    expect(await wakes()).toEqual([near(LEASE_SECONDS)]);
    await addJob(app, 'pulled');
    await claimJob(app, 'pulled', { lease_seconds: 600 });
    expect(await wakes()).toEqual([near(LEASE_SECONDS), near(600)]);
  });

  test('a retry and a snooze set it to the time when the job is due again', async () => {
    await app.call('PUT', `/v1/queues/${MINE}`, {
      body: { backoff_initial_ms: 0, backoff_max_ms: 50_000_000 },
    });
    run = () => {
      throw new Snooze('500 s', 'Not now.');
    };
    await addJob(app, MINE);
    await forget();
    expect(await work()).toMatchObject({ outcome: 'snoozed' });
    expect(await wakes()).toEqual([near(LEASE_SECONDS), near(500)]);
    run = () => {
      throw new TransientError('Again.', { code: 'again' });
    };
    await addJob(app, MINE);
    await forget();
    expect(await work()).toMatchObject({ outcome: 'retrying' });
    expect(await wakes()).toContainEqual(near(0));
  });

  test('over HTTP, fail, snooze and release set it; a heartbeat does not', async () => {
    for (let job = 0; job < 3; job += 1) await addJob(app, 'pulled');
    const [failing, snoozing, releasing] = [
      await claimJob(app, 'pulled'),
      await claimJob(app, 'pulled'),
      await claimJob(app, 'pulled'),
    ];
    await forget();
    await report(app, failing, 'heartbeat', { step: 1 });
    expect(await wakes()).toEqual([]);
    const error = { code: 'x', message: 'No.' };
    await report(app, failing, 'fail', { error, class: 'transient', retry_after_seconds: 1000 });
    expect(await wakes()).toEqual([near(1000)]);
    await forget();
    await report(app, snoozing, 'snooze', { delay_seconds: 70 });
    expect(await wakes()).toEqual([near(70)]);
    await forget();
    await report(app, releasing, 'release');
    expect(await wakes()).toEqual([near(0)]);
  });

  test("a key's delayed job sets it itself, so the end of the job before it runs no dispatcher", async () => {
    await addJob(app, MINE, { ordering_key: 'k' });
    await forget();
    await addJob(app, MINE, { ordering_key: 'k', delay_seconds: 40 });
    expect(await wakes()).toEqual([near(40)]);
    await forget();
    expect(await work()).toMatchObject({ outcome: 'succeeded', more_due: false });
    expect(await wakes()).toEqual([near(LEASE_SECONDS)]);
  });
});

describe('S1.16 changes by people', () => {
  test('resuming or changing a queue sends a poke and runs the dispatcher; pausing it does neither', async () => {
    await app.database.pool.query("insert into leasehold.queues (name) values ('mine')");
    await app.call('POST', `/v1/queues/${MINE}/pause`, { body: {} });
    expect(await wakes()).toEqual([]);
    await app.call('POST', `/v1/queues/${MINE}/resume`, { body: {} });
    expect(await wakes()).toEqual([near(0)]);
    await forget();
    await app.call('PUT', `/v1/queues/${MINE}`, { body: { concurrency: 9 } });
    expect(await wakes()).toEqual([near(0)]);
    expect(app.launched).toHaveLength(1);
  });

  test('a job with a new time sets the wake-up timer, or sends a poke if that time has passed', async () => {
    const id = await addJob(app, MINE, { delay_seconds: 5000 });
    await forget();
    const inAMinute = new Date(Date.now() + 60_000).toISOString();
    await app.call('POST', '/v1/jobs/reschedule', { body: { job: id, run_at: inAMinute } });
    expect(await wakes()).toEqual([near(60)]);
    await forget();
    await app.call('POST', '/v1/jobs/reschedule', {
      body: { job: id, run_at: '2020-01-01T00:00:00Z' },
    });
    expect(await wakes()).toEqual([]);
    expect(app.launched).toEqual([{ task: 'work', queue: MINE }]);
  });

  test.for(['pause', 'reschedule'])(
    'a %s of a job in a wait list runs the dispatcher for the jobs behind it',
    async (action) => {
      const { select } = app.database;
      await select(`insert into leasehold.limits (id, units, per_ms) values ('api', 1, 3600000)`);
      const take = async (): Promise<string> => {
        const { job_id, owner, fencing_token } = await addRunning(app.database.sql, {
          queue: MINE,
        });
        const request = { job_id, fencing_token, step: '', limits: [{ key_id: 'api:', cost: 1 }] };
        await select('select leasehold.acquire_limits($1, $2)', owner, JSON.stringify([request]));
        return job_id;
      };
      await take();
      const job = await take();
      await select('select leasehold.promote_waiting()');
      await forget();
      const run_at = new Date(Date.now() + 7_200_000).toISOString();
      if (action === 'pause') await app.call('POST', `/v1/queues/${MINE}/pause`, { body: {} });
      else await app.call('POST', '/v1/jobs/reschedule', { body: { job, run_at } });
      expect(await wakes()).toContainEqual(near(0));
    },
  );

  test('a cancelled job runs the dispatcher for the next job with its ordering key', async () => {
    const id = await addJob(app, MINE, { delay_seconds: 5000, ordering_key: 'k' });
    await forget();
    await app.call('POST', '/v1/jobs/cancel', { body: { job: id } });
    expect(await wakes()).toEqual([near(0)]);
  });

  test('a schedule that is created or resumed sets the wake-up timer to its next slot', async () => {
    const at = new Date(Date.now() + 3 * 60_000);
    const cron = `${at.getUTCMinutes()} ${at.getUTCHours()} * * *`;
    const seconds = (new Date(at).setUTCSeconds(0, 0) - Date.now()) / 1000;
    const body = { cron, time_zone: 'UTC', queue: MINE, type: 'task', payload: null };
    await app.call('PUT', '/v1/schedules/nightly', { body });
    expect(await wakes()).toEqual([near(seconds)]);
    await app.call('POST', '/v1/schedules/nightly/pause', { body: {} });
    expect(await wakes()).toEqual([near(seconds)]);
    await forget();
    await app.call('POST', '/v1/schedules/nightly/resume', { body: {} });
    expect(await wakes()).toEqual([near(seconds)]);
  });

  test('retrying or cancelling dead jobs runs the dispatcher', async () => {
    run = () => {
      throw new TransientError('Never.', { code: 'never' });
    };
    const ids = [
      await addJob(app, MINE, { max_attempts: 1 }),
      await addJob(app, MINE, { max_attempts: 1 }),
    ];
    await work();
    await work();
    await forget();
    await app.call('POST', '/v1/jobs/retry', {
      body: { jobs: [ids[0]], reason: 'mended' },
    });
    expect(await wakes()).toEqual([near(0)]);
    expect(app.launched).toHaveLength(1);
    await forget();
    await app.call('POST', '/v1/jobs/cancel', {
      body: { state: 'dead', jobs: [ids[1]], reason: 'no use' },
    });
    expect(await wakes()).toEqual([near(0)]);
  });
});

describe('S1.16 a wake-up timer that fails', () => {
  test('is asked again, so a delayed job does not wait for the sweep', async () => {
    const wakeAt = vi.fn<() => Promise<void>>(async () => undefined);
    wakeAt.mockRejectedValueOnce(new Error('Its code was updated.'));
    afterCommit(app.deps({ platform: { wakeAt } }), { runAt: [new Date(9000), new Date(7000)] });
    await app.backgroundDone();
    expect(wakeAt.mock.calls.map((args) => args.at(0))).toEqual([7000, 7000]);
    expect(app.log.events).not.toContain('wake_failed');
  });

  test('again is logged, and the response stays the same', async () => {
    const deps = app.deps({
      platform: { wakeAt: () => Promise.reject(new Error('No timer "a secret name"')) },
    });
    const body = { queue: MINE, type: 'task', payload: 1, delay_seconds: 60 };
    const answer = await app.callApp({ deps }, await app.request('POST', '/v1/jobs', { body }));
    expect(answer.status).toBe(201);
    await app.backgroundDone();
    const line = app.log.lines.find(({ event }) => event === 'wake_failed');
    expect(line).toMatchObject({ level: 'warn', fields: { reason: 'error' } });
    expect(app.log.text).not.toContain('a secret name');
  });
});

test('a dispatcher that waits in place of the timer relieves only those with the same queues', async () => {
  const wakeAt = () => Promise.reject(new Error('The timer is down.'));
  const deps = app.deps({
    platform: {
      wakeAt,
      wakeTimer: { kind: 'coarse', leaderWaitMs: 60_000 },
      deadline: () => Infinity,
    },
  });
  const other = { ...deps, handlers: createRegistry([defineJob({ type: 'other', run })]) };
  const time = Date.now() + 3_600_000;
  const stop = new AbortController();
  const waiting = Promise.allSettled([deps, other].map((one) => handOver(one, time, stop.signal)));
  try {
    await expect
      .poll(() =>
        app.database.select(`select 1 from leasehold.maintenance where kind = 'dispatcher'`),
      )
      .toHaveLength(2);
    expect(await handOver(deps, time, stop.signal)).toBe('dispatcher');
  } finally {
    stop.abort();
    await waiting;
  }
});
