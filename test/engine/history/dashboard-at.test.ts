/** The dashboard at a past time. It must show what the dashboard showed at that time. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../shared/database/call-sql.ts';
import type { PastDashboard } from '../../../shared/api/history.ts';
import type { FailureClass } from '../../../shared/jobs/errors.ts';
import type { JobSearchPage, JobSummary } from '../../../shared/jobs/schemas.ts';
import { fillQueue } from '../../support/sql/backlog.ts';
import { addJob, claimJob, makeDue, tryClaimAsPerson } from '../../support/sql/lease-core.ts';
import type { ClaimedJob, Lease } from '../../support/sql/lease-core.ts';
import { advanceClock, advanceClockTo } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';

type PastJob = PastDashboard['jobs'][number];

const db = await useDatabase({ clock: 'shared' });

const QUEUE = 'past';
const AGENT = 'agent';
const PERSON = 'maria';

/** The fields that the past and the present dashboard share. */
interface Seen {
  readonly id: string;
  readonly state: string;
  readonly attempt: number;
  readonly owner: string | null;
  readonly progress: string | null;
}

function present(job: JobSummary): Seen {
  return {
    id: job.id,
    state: job.state,
    attempt: job.attempt,
    owner: job.lease?.owner ?? null,
    progress: job.lease?.progress ?? null,
  };
}

function past({ id, state, attempt, owner, progress }: PastJob): Seen {
  return { id, state, attempt, owner, progress };
}

interface Moment {
  readonly at: string;
  readonly step: string;
  readonly jobs: readonly Seen[];
}

/** The current time of the database, and the current dashboard. */
async function moment(step: string): Promise<Moment> {
  const { jobs } = await callValue<'list_jobs', JobSearchPage>(db.sql, 'list_jobs', {
    filter: { queue: QUEUE },
    limit: 200,
    before: null,
  });
  const { rows } = await db.pool.query<{ at: string }>(
    `select to_char(clock_timestamp() at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') as at`,
  );
  return { at: rows[0]?.at ?? '', step, jobs: jobs.map(present) };
}

async function failed(lease: ClaimedJob & Lease, failureClass: FailureClass): Promise<void> {
  await callRow(db.sql, 'fail', {
    ...lease,
    class: failureClass,
    error: { code: 'broken', message: 'It broke.' },
  });
}

describe('leasehold.dashboard_at', () => {
  test('S2.6 shows the dashboard as it was at each past time', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: QUEUE,
      settings: { on_exhausted: 'escalate', escalate_after: 2, lease_seconds: 600 },
      actor: 'test',
    });
    const moments: Moment[] = [];
    const step = async (name: string, run: () => Promise<unknown>): Promise<void> => {
      await run();
      moments.push(await moment(name));
    };
    let lease: ClaimedJob & Lease;
    const claims = async (): Promise<void> => {
      lease = await claimJob(db.sql, QUEUE, AGENT);
    };
    let hold: Lease;
    const takes = async (jobId: string): Promise<void> => {
      const held = await tryClaimAsPerson(db.sql, {
        owner: PERSON,
        claim_id: uuidv7(),
        job_id: jobId,
      });
      hold = { job_id: jobId, owner: PERSON, fencing_token: held?.fencing_token ?? '' };
    };

    let first = '';
    await step('created', async () => (first = await addJob(db.sql, { queue: QUEUE })));
    await step('claimed', claims);
    await step('a heartbeat', () => callRow(db.sql, 'heartbeat', { ...lease, step: 1 }));
    await step('progress', () =>
      callRow(db.sql, 'heartbeat', { ...lease, step: 2, progress: 'half' }),
    );
    await step('snoozed', () => callRow(db.sql, 'snooze', { ...lease, delay_ms: 1000 }));
    await makeDue(db.pool, first);
    await step('claimed again', claims);
    await step('released', () => callRow(db.sql, 'release', lease));
    await step('claimed to sleep', claims);
    await step('sleeps', () =>
      db.pool.query(
        `select leasehold.wait($1, $2, $3, '[{"name": "nap", "kind": "sleep", "timeout_ms": 60000}]')`,
        [first, AGENT, lease.fencing_token],
      ),
    );
    await makeDue(db.pool, first);
    await step('claimed once more', claims);
    await step('failed', () => failed(lease, 'transient'));
    await makeDue(db.pool, first);
    await step('a second attempt', claims);
    await step('escalated by the failure', () => failed(lease, 'transient'));
    await step('a person takes it', () => takes(first));
    await step('and gives it back', () => callRow(db.sql, 'release', hold));
    await step('takes it again', () => takes(first));
    await step('sends it back', () =>
      callRow(db.sql, 'send_back', { ...hold, note: 'Look again.' }),
    );
    await step('an agent has it', claims);
    await step('and asks', () => callRow(db.sql, 'escalate', { ...lease, question: 'Which?' }));
    await step('the person has it', () => takes(first));
    await step('done by a person', () => callRow(db.sql, 'complete_as_person', hold));

    await callValue(db.sql, 'configure_queue', {
      queue: QUEUE,
      settings: { on_exhausted: 'dead' },
      actor: 'test',
    });
    let second = '';
    await step('another', async () => (second = await addJob(db.sql, { queue: QUEUE })));
    await step('claimed', claims);
    await step('dead', () => failed(lease, 'permanent'));
    await step('retried', () =>
      callSql(db.sql, 'retry', { job_ids: [second], reason: 'mended', actor: PERSON }),
    );
    await step('claimed', claims);
    await step('dead again', () => failed(lease, 'permanent'));
    await step('cancelled when dead', () =>
      callSql(db.sql, 'cancel_dead', { job_ids: [second], reason: 'not needed', actor: PERSON }),
    );
    let third = '';
    await step('a third', async () => (third = await addJob(db.sql, { queue: QUEUE })));
    await step('claimed', claims);
    await step('called off', () => callValue(db.sql, 'cancel', { job_id: third, actor: PERSON }));
    await step('hears of it', () => callRow(db.sql, 'complete', lease));
    await step('a fourth', () => addJob(db.sql, { queue: QUEUE }));
    await step('claimed', claims);
    await step('completed', () => callRow(db.sql, 'complete', lease));

    for (const { at, step: name, jobs } of moments) {
      const then: PastDashboard = await callValue(db.sql, 'dashboard_at', {
        at,
        limit: 200,
        before: null,
        filter: { queue: QUEUE },
      });
      const inQuestion = then.jobs.map(past);
      expect({ name, jobs: inQuestion }).toEqual({ name, jobs });
      const states = Object.groupBy(jobs, ({ state }) => state);
      for (const [state, some] of Object.entries(states)) {
        expect(then.counts).toMatchObject({ [state]: some?.length });
      }
    }
    const empty: PastDashboard = await callValue(db.sql, 'dashboard_at', {
      at: '2020-01-01T00:00:00Z',
      limit: 200,
      before: null,
      filter: { queue: QUEUE },
    });
    expect(empty).toMatchObject({ jobs: [], next_before: null, counts: {}, queues: [] });
  });

  test('S2.6 shows a job as queued when its lease had expired by then', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'expired',
      settings: { lease_seconds: 1 },
      actor: 'test',
    });
    const id = await addJob(db.sql, { queue: 'expired' });
    const lease = await claimJob(db.sql, 'expired', AGENT);
    await callRow(db.sql, 'heartbeat', { ...lease, step: 1 });
    const at = async (): Promise<PastJob | undefined> => {
      // The API has times in milliseconds.
      await advanceClock(db.pool, 1);
      const { rows } = await db.pool.query<{ at: Date }>('select clock_timestamp() as at');
      const { jobs }: PastDashboard = await callValue(db.sql, 'dashboard_at', {
        at: rows[0]?.at.toISOString() ?? '',
        limit: 1,
        before: null,
        filter: { queue: 'expired' },
      });
      return jobs[0];
    };
    expect(await at()).toMatchObject({ id, state: 'running', owner: AGENT });
    const { rows } = await db.pool.query<{ expires: string }>(
      `select details ->> 'lease_expires_at' as expires from leasehold.job_events
       where job_id = $1 and type = 'heartbeat'`,
      [id],
    );
    await advanceClockTo(db.pool, 'select $1::timestamptz', [rows[0]?.expires]);
    expect(await at()).toMatchObject({ state: 'queued', owner: null, since: rows[0]?.expires });
  });

  test('S2.6 shows which queues were paused, and by whom', async () => {
    const instants: string[] = [];
    const note = async (): Promise<void> => {
      const { rows } = await db.pool.query<{ at: Date }>('select clock_timestamp() as at');
      // The API has times in milliseconds.
      instants.push(new Date((rows[0]?.at.getTime() ?? 0) + 1).toISOString());
      await advanceClock(db.pool, 3);
    };
    const pause = async (paused: boolean, reason: string): Promise<void> => {
      await callValue(db.sql, 'set_queue_paused', { queue: 'held', paused, actor: PERSON, reason });
      await note();
    };
    await db.pool.query(`insert into leasehold.queues (name) values ('held')`);
    await pause(true, 'a flood');
    await pause(false, 'over');
    const paused = await Promise.all(
      instants.map(
        async (at) =>
          (
            await callValue<'dashboard_at', PastDashboard>(db.sql, 'dashboard_at', {
              at,
              limit: 1,
              before: null,
              filter: { queue: 'held' },
            })
          ).queues,
      ),
    );
    expect(paused).toMatchObject([
      [{ name: 'held', paused: { by: PERSON, reason: 'a flood' } }],
      [{ name: 'held', paused: null }],
    ]);
  });

  test('has pages and filters, and refuses a time in the future', async () => {
    const ids = [];
    for (let i = 0; i < 5; i += 1) ids.unshift(await addJob(db.sql, { queue: 'paged' }));
    await claimJob(db.sql, 'paged', AGENT);
    const { rows } = await db.pool.query<{ at: string }>(
      `select to_char(clock_timestamp() at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') as at`,
    );
    const at = rows[0]?.at ?? '';
    const first: PastDashboard = await callValue(db.sql, 'dashboard_at', {
      at,
      limit: 3,
      before: null,
      filter: { queue: 'paged' },
    });
    expect(first).toMatchObject({ counts: { queued: 4, running: 1 }, capped: false });
    const rest: PastDashboard = await callValue(db.sql, 'dashboard_at', {
      at,
      limit: 3,
      before: first.next_before ?? '',
      filter: { queue: 'paged' },
    });
    expect([...first.jobs, ...rest.jobs].map(({ id }) => id)).toEqual(ids);
    expect(rest).toMatchObject({ next_before: null, counts: null, queues: null });
    const running: PastDashboard = await callValue(db.sql, 'dashboard_at', {
      at,
      limit: 3,
      before: null,
      filter: { queues: ['paged', 'x'], state: 'running' },
    });
    expect(running.jobs).toHaveLength(1);
    const none: PastDashboard = await callValue(db.sql, 'dashboard_at', {
      at,
      limit: 3,
      before: null,
      filter: { queues: ['x'], state: 'running' },
    });
    expect(none.jobs).toEqual([]);
    const refused = { code: 'invalid_request', problems: [{ path: 'at' }] };
    await expect(
      callValue(db.sql, 'dashboard_at', {
        at: '2999-01-01T00:00:00Z',
        limit: 1,
        before: null,
        filter: {},
      }),
    ).rejects.toMatchObject(refused);
  });
});

test('the first page of a past dashboard skips the jobs that were added later', async () => {
  const id = await addJob(db.sql, { queue: 'earlier' });
  await advanceClock(db.pool, 1);
  const { rows } = await db.pool.query<{ at: string }>('select to_json(now()) as at');
  await advanceClock(db.pool, '2 min');
  await fillQueue(db.pool, 'later', 2100);
  const page: PastDashboard = await callValue(db.sql, 'dashboard_at', {
    at: rows[0]?.at ?? '',
    limit: 5,
    before: null,
    filter: { queue: 'earlier' },
  });
  expect(page).toMatchObject({ jobs: [{ id }], capped: false });
});

test('jobs that are not on the page count with their state at that time', async () => {
  const queue = 'counted';
  for (let i = 0; i < 3; i += 1) await addJob(db.sql, { queue });
  await callRow(db.sql, 'complete', await claimJob(db.sql, queue));
  // The API has times in milliseconds.
  await advanceClock(db.pool, 1);
  const { rows } = await db.pool.query<{ at: string }>('select to_json(now()) as at');
  await advanceClock(db.pool, 1);
  await callRow(db.sql, 'complete', await claimJob(db.sql, queue));
  const { counts }: PastDashboard = await callValue(db.sql, 'dashboard_at', {
    at: rows[0]?.at ?? '',
    limit: 1,
    before: null,
    filter: { queue },
  });
  expect(counts).toEqual({ succeeded: 1, queued: 2 });
});
