import { uuidv7 } from 'uuidv7';
import { defineJob } from '../../../../functions/package/index.ts';
import { each, range, sumPages } from '../feature.ts';
import type { Feature, Round } from '../feature.ts';
import { addJobs, countEnded, countRows, items, plain } from '../jobs.ts';
import { plainSql, RECORD } from '../peers.ts';

const reason = 'Asked for by the benchmark.';
const CHILDREN = 20;
/** The most jobs that `leasehold.rerun_many` takes. */
const BACKFILL_PAGE = 1000;
const parent = defineJob({
  type: 'parent',
  run: async (_, ctx) => {
    await ctx.spawn(
      'all',
      items({ n: CHILDREN, text: '' }).map((item) => plain.job(item)),
    );
    await ctx.join('all');
  },
});

const sqlUpdate = plainSql(async ({ sql }) => {
  const update = `update jobs set state = 'changed' where queue = 'plain' returning id, state`;
  return (await sql(`with changed as (${update}) ${RECORD} returning job_id`)).length;
}, true);
const sqlUpdateEach = plainSql(
  ({ sql, n }) =>
    each(range(n), (index) =>
      sql(
        `with changed as (update jobs set state = 'changed' where number = $1 returning id, state) ${RECORD}`,
        [index + 1],
      ),
    ),
  true,
);
const sqlCopy = plainSql(async ({ sql }) => {
  const copy = `insert into jobs (key, payload) select key, payload from jobs where queue = 'plain' returning id, state`;
  return (await sql(`with changed as (${copy}) ${RECORD} returning job_id`)).length;
}, true);
const sqlDelete = plainSql(async ({ sql }) => {
  await sql(`delete from history where job_id in (select id from jobs where queue = 'plain')`);
  return (await sql(`delete from jobs where queue = 'plain' returning id`)).length;
}, true);

const cancelling = {
  size: 200,
  prepare: (round) => addJobs(round),
  count: countEnded('cancelled'),
  peer: sqlUpdate,
} satisfies Partial<Feature>;
const retrying = {
  size: 200,
  prepare: (round) => addJobs(round, 'dead'),
  count: async ({ jobs }) => (await jobs.count()).queued,
  peer: sqlUpdate,
} satisfies Partial<Feature>;
const countDeleted = async (round: Round): Promise<number> =>
  round.n - (await countRows('leasehold.jobs')(round));

export const MANAGING: readonly Feature[] = [
  {
    name: 'cancel-one',
    size: 20,
    prepare: (round) => addJobs(round),
    code: ({ jobs, ids }) => each(ids, (id) => jobs.cancel(id)),
    http: ({ client, ids }) => each(ids, (id) => client.cancel(id)),
    cli: ({ cli, ids }) => each(ids, (id) => cli(['cancel', id])),
    mcp: ({ mcp, ids }) => each(ids, (id) => mcp('cancel', { job_id: id, reason })),
    count: countEnded('cancelled'),
    peer: sqlUpdateEach,
  },
  {
    name: 'cancel-by-ids',
    ...cancelling,
    size: 100,
    code: ({ jobs, ids }) => jobs.cancel(ids),
    http: ({ client, ids }) => client.cancel(ids),
    cli: ({ cli, ids }) => cli(['api', 'cancel-jobs', '--body', '-'], { jobs: ids }),
  },
  {
    name: 'cancel-by-tag',
    ...cancelling,
    code: ({ jobs }) => jobs.cancelMany({ where: { tag: 'all' } }),
    http: (round) => changeAll(round, 'cancelJobs', { tag: 'all' }),
    cli: ({ cli, n }) => cli(['cancel', '--tag', 'all', '--expect', `${n}`]),
  },
  {
    name: 'cancel-by-state',
    ...cancelling,
    code: ({ jobs }) => jobs.cancelMany({ where: { state: 'queued' } }),
    http: (round) => changeAll(round, 'cancelJobs', { state: 'queued' }),
    cli: ({ cli, n }) =>
      cli(['cancel', '--queue', 'plain', '--state', 'queued', '--expect', `${n}`]),
  },
  {
    name: 'cancel-in-transaction',
    ...cancelling,
    code: ({ jobs, pool }) =>
      jobs.transaction(pool, (tx) => jobs.cancelMany({ where: { tag: 'all' } }, { tx })),
  },
  {
    name: 'cancel-in-query-list',
    ...cancelling,
    code: ({ jobs, neon }) =>
      jobs.transaction(neon, [jobs.cancelManyQuery({ where: { tag: 'all' } })]),
  },
  {
    name: 'cancel-dead',
    ...cancelling,
    size: 200,
    prepare: (round) => addJobs(round, 'dead'),
    code: ({ jobs }) => jobs.cancelMany({ where: { state: 'dead' } }, { reason }),
    http: (round) => changeAll(round, 'cancelJobs', { state: 'dead' }),
  },
  {
    name: 'run-retries',
    ...retrying,
    size: 100,
    prepare: (round) => addJobs(round, 'retrying'),
    code: ({ jobs }) => jobs.runRetries({ where: { tag: 'all' } }),
    sql: ({ sql }) => sql(`select leasehold.run_retries('plain', 'bench')`),
  },
  {
    name: 'retry-by-ids',
    ...retrying,
    size: 100,
    code: ({ jobs, ids }) => jobs.retry(ids),
    http: ({ api, ids }) => api.retryJobs({ jobs: ids, reason }),
    cli: ({ cli, ids }) => cli(['retry', ...ids, '--reason', reason]),
  },
  {
    name: 'retry-by-filter',
    ...retrying,
    code: ({ jobs }) => jobs.retryMany({ where: { queue: 'plain' } }),
    http: (round) => changeAll(round, 'retryJobs', { queue: 'plain' }),
    cli: ({ cli }) => cli(['retry', '--queue', 'plain', '--yes', '--reason', reason]),
  },
  {
    name: 'retry-one',
    ...retrying,
    size: 20,
    code: ({ jobs, ids }) => each(ids, (id) => jobs.retry(id)),
    mcp: ({ mcp, ids }) =>
      each(ids, (id) => mcp('retry', { job_id: id, reason, idempotency_key: id })),
    peer: sqlUpdateEach,
  },
  {
    name: 'backfill',
    size: 200,
    prepare: (round) => addJobs(round, 'succeeded'),
    code: ({ jobs }) => jobs.rerunMany({ where: { type: plain } }, { id: uuidv7(), reason }),
    http: ({ api, n }) => {
      const request = { filter: { type: 'plain' }, id: uuidv7(), reason, expected_count: n };
      return sumPages<string>(async (cursor) => {
        const page = await api.rerunJobs({ ...request, cursor });
        return [page.count, page.next_cursor];
      });
    },
    sql: async ({ sql, ids }) => {
      const id = uuidv7();
      for (let at = 0; at < ids.length; at += BACKFILL_PAGE) {
        const page = JSON.stringify(ids.slice(at, at + BACKFILL_PAGE));
        await sql(`select from leasehold.rerun_many($1, $2, $3, 'bench')`, [page, id, reason]);
      }
    },
    cli: ({ cli, n }) =>
      cli(['rerun', '--succeeded', 'plain', '--expect', `${n}`, '--reason', reason]),
    count: async ({ jobs }) => (await jobs.count()).queued,
    peer: sqlCopy,
  },
  {
    name: 'delete',
    size: 2100,
    prepare: (round) => addJobs(round, 'succeeded'),
    code: ({ jobs }) => jobs.deleteMany({ where: { tag: 'all' } }, { reason }),
    http: (round) => changeAll(round, 'deleteJobs', { tag: 'all' }),
    count: countDeleted,
    peer: sqlDelete,
  },
  {
    name: 'delete-trees',
    size: 420,
    app: { jobs: [parent, plain] },
    // The size counts the children too, and single jobs make up the rest.
    prepare: async (round) => {
      const trees = Math.floor(round.n / (CHILDREN + 1));
      await round.jobs.enqueue(range(trees).map(() => parent.job(undefined, { tags: ['all'] })));
      await round.work();
      await addJobs({ ...round, n: round.n % (CHILDREN + 1) }, 'succeeded');
    },
    code: ({ jobs }) => jobs.deleteMany({ where: { tag: 'all' } }, { reason }),
    count: countDeleted,
    peer: sqlDelete,
  },
];

function changeAll(
  { api, n }: Round,
  call: 'cancelJobs' | 'retryJobs' | 'deleteJobs',
  filter: { tag?: string; queue?: string; state?: 'queued' | 'dead' },
): Promise<number> {
  return sumPages<string>(async (cursor) => {
    const page = await api[call]({ filter, reason, expected_count: n, cursor });
    return [page.count, page.next_cursor];
  });
}
