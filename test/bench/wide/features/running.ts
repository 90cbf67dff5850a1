import { defineJob, defineLimit, Snooze, unchecked } from '../../../../functions/package/index.ts';
import { work } from '../../../../functions/package/pull.ts';
import { runBatchOnce, runOnce } from '../../../../functions/package/testing.ts';
import { SILENT_LOGGER } from '../../support/silent-logger.ts';
import { each, range } from '../feature.ts';
import type { Feature, Round } from '../feature.ts';
import { addJobs, countEnded, countRows, items, plain, settle } from '../jobs.ts';
import type { Item } from '../jobs.ts';
import { pgBoss, workOff } from '../peers.ts';
import type { Boss } from '../peers.ts';

const schema = unchecked<Item>();
const run = (): void => undefined;
const typeOf = (index: number): string => `type-${index % 100}`;
const TYPES = range(100).map(typeOf);
const plan = defineLimit({ name: 'plan', concurrency: 1 });
const rate = defineLimit({ name: 'rate', rate: { units: 10_000, per: '1 s' } });
const rated = defineJob({ type: 'plain', schema, limit: rate, run });
const snoozed = new Set<string>();
const snoozesOnce = defineJob({
  type: 'plain',
  schema,
  run: ({ id }) => {
    if (snoozed.delete(id)) return;
    snoozed.add(id);
    throw new Snooze('1 s');
  },
});
const batched = defineJob({ type: 'plain', schema, batchSize: 50, runBatch: run });
const failsOnce = defineJob({
  type: 'plain',
  schema,
  run: ({ attempt }) => {
    if (attempt === 1) throw new Error('The first attempt fails.');
  },
});

const running = {
  size: 300,
  prepare: (round) => addJobs(round),
  code: (round) => round.work(),
  count: countEnded('succeeded'),
} satisfies Partial<Feature>;

const fillBoss = (
  boss: Boss,
  round: Pick<Round, 'n' | 'text'>,
  fields?: (index: number) => object,
) =>
  boss.insert(
    'plain',
    items(round).map((data) => ({ data, ...fields?.(data.index) })),
  );

const bossWork = pgBoss('completed', async (boss, round) => {
  await fillBoss(boss, round);
  return () => workOff(boss, ['plain'], round.n);
});

/** Each job has a group of its own, of which only one job may run at a time. */
const bossGroups = pgBoss('completed', async (boss, round) => {
  await fillBoss(boss, round, (index) => ({ group: { id: `key-${index}` } }));
  return () => workOff(boss, ['plain'], round.n, { groupConcurrency: 1 });
});

const DAILY = { cron: '0 6 * * *', time_zone: 'UTC', type: 'plain' };

type Claim = { id: string; fencing_token: string };

export const RUNNING: readonly Feature[] = [
  {
    name: 'run',
    ...running,
    kit: (round) => each(items(round), (item) => runOnce(plain, item)),
    peer: bossWork,
  },
  {
    name: 'run-batches',
    ...running,
    app: { jobs: [batched] },
    kit: async ({ n, text }) => {
      let done = 0;
      while (done < n)
        done += (await runBatchOnce(batched, items({ n: Math.min(50, n - done), text }))).outcomes
          .length;
      return done;
    },
    peer: bossWork,
  },
  {
    name: 'run-many-types',
    ...running,
    size: 500,
    app: { jobs: TYPES.map((type) => defineJob({ type, run })) },
    prepare: (round) =>
      addJobs(round, 'queued', (index) => ({ queue: typeOf(index), type: typeOf(index) })),
    peer: pgBoss('completed', async (boss, round) => {
      for (const type of TYPES) {
        const own = items(round).filter(({ index }) => typeOf(index) === type);
        await boss.createQueue(type);
        await boss.insert(
          type,
          own.map((data) => ({ data })),
        );
      }
      return () => workOff(boss, TYPES, round.n);
    }),
  },
  {
    name: 'run-in-order',
    ...running,
    size: 100,
    prepare: (round) =>
      addJobs(round, 'queued', (index) => ({ ordering_key: `key-${index % round.keys}` })),
  },
  {
    name: 'run-fair-share',
    ...running,
    app: { jobs: [plain], queues: { plain: { keyMode: 'fair' } } },
    prepare: (round) => addJobs(round, 'queued', (index) => ({ ordering_key: `key-${index}` })),
    peer: bossGroups,
  },
  {
    name: 'run-limited-queue',
    ...running,
    app: {
      jobs: [plain],
      queues: { plain: { concurrency: 10, rateLimit: { units: 10_000, per: '1 s' } } },
    },
    peer: bossWork,
  },
  {
    name: 'retries',
    ...running,
    size: 100,
    app: { jobs: [failsOnce], queues: { plain: { backoff: { initial: '0 s' } } } },
    count: countRows(`leasehold.job_events where next_state = 'succeeded' and attempt = 2`),
    peer: pgBoss('completed', async (boss, round) => {
      await fillBoss(boss, round);
      return () =>
        workOff(boss, ['plain'], round.n, { includeMetadata: true }, ({ retryCount }) => {
          if (retryCount === 0) throw new Error('The first attempt fails.');
        });
    }),
  },
  { name: 'snoozes', ...running, size: 100, app: { jobs: [snoozesOnce] } },
  {
    name: 'limit-rate',
    ...running,
    app: { jobs: [rated], limits: [rate] },
    prepare: async (round) => {
      await round.jobs.enqueue(items(round).map((item) => rated.job(item)));
      await settle(round);
    },
  },
  limited('limit-keys', 1000, ({ index }) => `key-${index}`, { peer: bossGroups }),
  limited('limit-one-key', 30, () => 'key'),
  {
    name: 'pull-one',
    size: 20,
    app: { jobs: [defineJob({ type: 'plain' })], queues: { plain: { delivery: 'pull' } } },
    prepare: (round) => addJobs(round),
    http: ({ api, n }) =>
      each(range(n), async () => {
        const { jobs } = await api.claimFromQueue({ queue: 'plain' });
        for (const { id, fencing_token } of jobs) await api.completeLease({ id, fencing_token });
      }),
    sql: ({ sql, n }) =>
      each(range(n), async () => {
        const [job] = await sql<Claim>(
          `select job_id as id, fencing_token from leasehold.claim('plain', 'bench', gen_random_uuid())`,
        );
        await sql(`select from leasehold.complete($1, 'bench', $2)`, [job?.id, job?.fencing_token]);
      }),
    cli: ({ cli, n }) =>
      each(range(n), async () => {
        const { jobs } = await cli<{ jobs: Claim[] }>(['api', 'claim-from-queue', 'plain']);
        for (const job of jobs)
          await cli(['api', 'complete-lease', job.id, '--fencing-token', job.fencing_token]);
      }),
    mcp: ({ mcp, n }) =>
      each(range(n), async () => {
        const { job } = await mcp<{ job: Claim }>('claim', { queues: ['plain'] });
        await mcp('complete', { job_id: job.id, fencing_token: job.fencing_token });
      }),
    count: countEnded('succeeded'),
    peer: pgBoss('completed', async (boss, round) => {
      await fillBoss(boss, round);
      return () =>
        each(range(round.n), async () => {
          for (const { id } of await boss.fetch('plain')) await boss.complete('plain', id);
        });
    }),
  },
  {
    name: 'pull-worker',
    size: 300,
    app: { jobs: [defineJob({ type: 'plain' })], queues: { plain: { delivery: 'pull' } } },
    prepare: (round) => addJobs(round),
    http: ({ client, n }) => {
      const stop = new AbortController();
      let left = n;
      const options = { signal: stop.signal, concurrency: 10, logger: SILENT_LOGGER };
      return work(
        client,
        'plain',
        () => {
          if (--left === 0) stop.abort();
        },
        options,
      );
    },
    count: countEnded('succeeded'),
    peer: bossWork,
  },
  {
    name: 'schedules-upsert',
    size: 20,
    code: ({ jobs, ...shape }) =>
      each(items(shape), (payload) =>
        jobs.schedules.upsert(`s${payload.index}`, plain, { cron: '0 6 * * *', payload }),
      ),
    http: ({ api, ...shape }) =>
      each(items(shape), (item) =>
        api.putSchedule({ name: `s${item.index}`, ...DAILY, payload: { ...item } }),
      ),
    cli: ({ cli, ...shape }) =>
      each(items(shape), (payload) =>
        cli(['api', 'put-schedule', `s${payload.index}`, '--body', '-'], { ...DAILY, payload }),
      ),
    count: countRows('leasehold.schedules'),
  },
  {
    name: 'schedules-fire',
    size: 100,
    prepare: async ({ jobs, sql, ...shape }) => {
      await each(items(shape), (payload) =>
        jobs.schedules.upsert(`s${payload.index}`, plain, { cron: '0 6 * * *', payload }),
      );
      await sql(
        `update leasehold.schedules set next_slot_at = now(), decided_until = decided_until - interval '1 day'`,
      );
    },
    code: ({ jobs }) => jobs.runDue(),
    count: countEnded('succeeded'),
  },
];

function limited(
  name: string,
  size: number,
  toKey: (item: Item) => string,
  rest: Partial<Feature> = {},
): Feature {
  const job = defineJob({ type: 'plain', schema, limit: (item) => plan.for(toKey(item)), run });
  return {
    name,
    ...running,
    size,
    app: { jobs: [job], limits: [plan] },
    prepare: async (round) => {
      await round.jobs.enqueue(items(round).map((item) => job.job(item)));
      await settle(round);
    },
    ...rest,
  };
}
