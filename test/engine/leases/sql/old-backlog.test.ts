/** How long a job may wait beside an old backlog, for each way in which it becomes due. docs/reference/keys.md explains it. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { NewJob, Priority } from '../../../../shared/jobs/options.ts';
import { advanceClock, setRandom } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { BOTTLENECKS, openCampaign, PASS, TURN_MS } from '../../../support/sql/campaign.ts';
import type { Bottleneck, Campaign, Started } from '../../../support/sql/campaign.ts';
import { addBatch, addJob, claimJob, claimJobs, newJob } from '../../../support/sql/lease-core.ts';
import { withSeededRandom } from '../../../support/sql/seeded-random.ts';
import { callStep, sendSignal } from '../../../support/sql/step-calls.ts';

const db = await useDatabase();

/** "A few claims". In a fair-share queue, two of them go to the jobs that already hold the tenant's places. */
const FEW = 5;
const HIGH = { priority: 'high', payload: 'ours' } as const;
const REPLACE = { payload: 'ours', dedup_key: 'sync', on_duplicate: 'replace' } as const;
const error = { code: 'down', message: 'Down.' };
/** Values of `random()` with which a claim draws each kind of turn. */
const [BY_AGE, BY_PRIORITY] = [0.5, 0.6];

const beside = <Value>(
  bottleneck: Bottleneck,
  run: (campaign: Campaign) => Promise<Value>,
  priority?: Priority,
  size?: number,
) => withSeededRandom(db, async (own) => run(await openCampaign(own, bottleneck, priority, size)));

async function start(campaign: Campaign, job: Partial<NewJob>): Promise<Started> {
  await campaign.add({ payload: 'ours', ...job });
  return (await campaign.waitForJob()).job;
}

/** Each of these makes a job due by the next turn. */
const WAYS: Record<string, (campaign: Campaign, priority: Priority) => Promise<unknown>> = {
  'is added': ({ add }, priority) => add({ payload: 'ours', priority }),
  'has waited for its delay': ({ add }, priority) =>
    add({ payload: 'ours', priority, delay_ms: 60_000 }),
  'has failed': async (campaign, priority) =>
    callRow(campaign.sql, 'fail', { ...(await start(campaign, { priority })), error }),
  'has snoozed': async (campaign, priority) =>
    callRow(campaign.sql, 'snooze', { ...(await start(campaign, { priority })), delay_ms: 1000 }),
  'has slept': async (campaign, priority) =>
    callStep(campaign.sql, await start(campaign, { priority }), 'wait', 'nap', 'sleep', 60_000),
  'gets its signal': async (campaign, priority) => {
    const job = await start(campaign, { priority });
    await callStep(campaign.sql, job, 'wait', 'go', 'signal', null, { signals: ['go'] });
    await sendSignal(campaign.sql, job.job_id, 'go', uuidv7());
  },
  'is retried by a person': async (campaign, priority) => {
    const job = await start(campaign, { priority });
    await callRow(campaign.sql, 'fail', { ...job, error, class: 'permanent' });
    await callRow(campaign.sql, 'retry', {
      job_ids: [job.job_id],
      reason: 'fixed',
      actor: 'maria',
    });
  },
  'is rescheduled': async ({ add, sql }, priority) => {
    const job_id = await add({ payload: 'ours', priority: 'low' });
    await callValue(sql, 'edit_job', { job_id, run_at: null, priority, actor: 'maria' });
  },
};

describe.each(Object.keys(BOTTLENECKS) as Bottleneck[])(
  'behind %s',
  { tags: 'slow' },
  (bottleneck) => {
    test.each(Object.entries({ ...WAYS, 'has crashed': start }))(
      'a job of a higher priority that %s starts within a few claims',
      (_, makeDue) =>
        beside(bottleneck, async (campaign) => {
          await (makeDue === start ? start(campaign, HIGH) : makeDue(campaign, 'high' as never));
          expect((await campaign.waitForJob(FEW)).turns).toBeLessThanOrEqual(FEW);
        }),
    );

    test.each(Object.entries(WAYS))(
      "a job of the backlog's priority that %s waits for one pass at most",
      { tags: 'slow' },
      (_, makeDue) =>
        beside(bottleneck, async (campaign) => {
          await makeDue(campaign, 'normal');
          expect((await campaign.waitForJob()).turns).toBeLessThanOrEqual(PASS + 2);
        }),
    );

    test(
      'under a flood of urgent jobs, the backlog gets about one turn in five',
      { tags: 'slow' },
      () =>
        beside(
          bottleneck,
          async ({ add, turn, sql }) => {
            let own = 0;
            await add({ priority: 'urgent', payload: 'flood' }, 3);
            for (let turns = 0; turns < 100; turns += 1)
              for (const job of await turn())
                if (job.payload === 'campaign') own += 1;
                else
                  await callRow(sql, 'complete', job).then(() =>
                    add({ priority: 'urgent', payload: 'flood' }),
                  );
            expect([own >= 10, own <= 30]).toEqual([true, true]);
          },
          'low',
        ),
    );

    test(
      'a key that is replaced without end starts once per pass, with its last change',
      { tags: 'slow' },
      () =>
        beside(bottleneck, async ({ add, waitForJob, sql }) => {
          for (let passes = 0; passes < 2; passes += 1) {
            let last = '';
            const { job, turns } = await waitForJob(
              PASS + 2,
              async () => (last = await add(REPLACE)),
            );
            expect([turns <= PASS + 2, job.job_id]).toEqual([true, last]);
            await callRow(sql, 'complete', job);
          }
        }),
    );
  },
);

test('a claim of 100 jobs takes the higher priority first, and still serves the backlog', () =>
  beside(
    'a plain queue',
    async ({ add, turn }) => {
      await add(HIGH, 100);
      const ours = (await turn(100)).filter(({ payload }) => payload === 'ours').length;
      expect([ours >= 70, ours <= 90]).toEqual([true, true]);
    },
    'normal',
    200,
  ));

test("the place in line of a tenant's job counts only the jobs that go first", () =>
  beside('fairShare', async ({ add, pool }) => {
    const ids = [await add({}), await add(HIGH), await add(HIGH), await add({ priority: 'low' })];
    const text = `select (leasehold.job_line(i) #> '{ahead,count}')::int as ahead from unnest($1::uuid[]) i`;
    const { rows } = await pool.query<{ ahead: number }>(text, [ids]);
    expect(rows.map(({ ahead }) => ahead)).toEqual([PASS, 0, 1, PASS + 1]);
  }));

test.each([
  ['after a new job of a higher priority', BY_PRIORITY, 'high'],
  ['first if aging decides the turn', BY_AGE, 'low'],
])('a lease that expired long ago goes %s', async (_, random, first) => {
  await addJob(db.sql, { priority: 'low' });
  await claimJob(db.sql);
  await advanceClock(db.pool, '20 min');
  await addJob(db.sql, { priority: 'high' });
  await setRandom(db.pool, random);
  expect((await claimJob(db.sql)).priority).toBe(first);
});

describe('what goes to the back of a busy queue', () => {
  const aheadOf = async ({ pool }: Campaign, id: string) => {
    await advanceClock(pool, '2 s');
    const text = `select (leasehold.job_line($1) #> '{ahead,count}')::int as ahead`;
    return (await pool.query<{ ahead: number }>(text, [id])).rows[0]?.ahead;
  };

  test.each(
    Object.entries<(campaign: Campaign) => Promise<string>>({
      'the next job of an ordering key': async (campaign) => {
        await campaign.add({ ...HIGH, ordering_key: 'k' });
        const next = await campaign.add({ ordering_key: 'k' });
        await callRow(campaign.sql, 'complete', (await campaign.waitForJob()).job);
        return next;
      },
      'the child of a job with a higher priority': async (campaign) => {
        const child = { id: uuidv7(), queue: campaign.queue, type: 'child', payload: {} };
        await callStep(campaign.sql, await start(campaign, HIGH), 'spawn', 'parts', [child]);
        return child.id;
      },
      'a replacement with a delay': async ({ add, turn }) => {
        await add(REPLACE).then(() => turn());
        return await add({ ...REPLACE, delay_ms: 1000 });
      },
    }),
  )('%s', (_, makeDue) =>
    beside('a plain queue', async (campaign) => {
      expect(await aheadOf(campaign, await makeDue(campaign))).toBe(PASS);
    }),
  );

  test('but not a debounced job that is due, at the next change', () =>
    beside('a plain queue', async (campaign) => {
      const debounced = { debounce_key: 'k', debounce_seconds: 1 };
      const first = await campaign.add(debounced);
      await campaign.turn();
      await campaign.add(debounced);
      expect(await aheadOf(campaign, first)).toBeLessThan(PASS);
    }));
});

describe('a job that replaces a due job', () => {
  const claimAll = async () =>
    (await claimJobs(db.sql, { queue: 'emails', owner: 'w', claim_id: uuidv7(), limit: 9 })).map(
      ({ payload }) => payload,
    );

  test.each([{}, { ordering_key: 'k' }])('takes its place, also in a list: %o', async (fields) => {
    await addJob(db.sql, { ...REPLACE, ...fields });
    await advanceClock(db.pool, TURN_MS);
    await addBatch(db.sql, [newJob({ payload: 'later' }), newJob({ ...REPLACE, ...fields })]);
    expect(await claimAll()).toEqual(['ours', 'later']);
  });

  test('takes the place of a job that is due for its retry', async () => {
    await addJob(db.sql, REPLACE);
    await callRow(db.sql, 'fail', { ...(await claimJob(db.sql)), error });
    await advanceClock(db.pool, TURN_MS);
    await addJob(db.sql, { payload: 'later' });
    await addJob(db.sql, REPLACE);
    expect(await claimAll()).toEqual(['ours', 'later']);
  });

  test('has its own time for retries, also if a worker first declares its queue afterwards', async () => {
    await addJob(db.sql, REPLACE);
    await advanceClock(db.pool, '2 h');
    await addJob(db.sql, REPLACE);
    const queues = { emails: { retry_for_seconds: 3600 } };
    await callRow(db.sql, 'apply_declarations', { app: null, schedules: {}, queues });
    const failed = await callRow(db.sql, 'fail', { ...(await claimJob(db.sql)), error });
    expect(failed.outcome).toBe('retrying');
  });

  test("doesn't pass an earlier job of its ordering key", async () => {
    await addJob(db.sql, { payload: 'first', ordering_key: 'k' });
    await addJob(db.sql, { ...REPLACE, ordering_key: 'k' });
    await addJob(db.sql, { ...REPLACE, ordering_key: 'k' });
    expect(await claimAll()).toEqual(['first']);
  });

  test.each([{ delay_ms: 1 }, { delay_ms: 60_000 }])(
    "doesn't start before its own time: %o",
    async (delay) => {
      await addJob(db.sql, REPLACE);
      await advanceClock(db.pool, TURN_MS);
      const id = await addJob(db.sql, { ...REPLACE, ...delay });
      const text = `select s.run_at >= j.run_at from leasehold.job_state s, leasehold.jobs j where j.id = $1 and s.job_id = $1`;
      expect(await db.select(text, id)).toEqual([true]);
    },
  );
});
