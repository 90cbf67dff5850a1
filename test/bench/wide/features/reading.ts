import assert from 'node:assert/strict';
import { defineJob, unchecked } from '../../../../functions/package/index.ts';
import { runOnce } from '../../../../functions/package/testing.ts';
import { each, range, sumPages } from '../feature.ts';
import type { Feature, Round } from '../feature.ts';
import { addJobs, countRows } from '../jobs.ts';
import { plainSql } from '../peers.ts';

type Page = { jobs: readonly unknown[]; next_cursor: string | null };
type Logs = { lines: readonly unknown[]; position: number; more: boolean };
type Overview = { queues: readonly unknown[]; left_out: number };

const schema = unchecked<number>();
let logged = 0;
const logging = defineJob({
  type: 'logging',
  schema,
  run: ({ payload: n }, { log }) => {
    for (logged = 0; logged < n; logged += 1) log.info(`Line ${logged}`);
  },
});
const streaming = defineJob({
  type: 'streaming',
  schema,
  run: ({ payload: n }, ctx) => {
    for (const index of range(n)) ctx.stream({ index }, 'items');
  },
});

async function runJob(round: Round, job: typeof logging | typeof streaming): Promise<void> {
  round.ids.push((await round.jobs.enqueue(job, round.n)).id);
  await round.jobs.runDue();
}

const readLogs = (read: (after: number) => Promise<Logs>) =>
  sumPages<number>(async (after) => {
    const { lines, more, position } = await read(after ?? 0);
    return [lines.length, more ? position : null];
  });
const countLogs = ({ api, ids: [id = ''] }: Round) =>
  readLogs((after) => api.getJobLogs({ id, after }));

async function countStreamed({ jobs, ids: [id = ''] }: Round): Promise<number> {
  let count = 0;
  for await (const { streams } of jobs.watch(id)) count = streams['items']?.length ?? 0;
  return count;
}

export const READING: readonly Feature[] = [
  {
    name: 'get',
    size: 20,
    prepare: (round) => addJobs(round, 'succeeded'),
    code: ({ jobs, ids }) => each(ids, async (id) => assertDone(await jobs.get(id))),
    http: ({ client, ids }) => each(ids, async (id) => assertDone(await client.get(id))),
    cli: ({ cli, ids }) => each(ids, async (id) => assertDone(await cli(['get', id]))),
    mcp: ({ mcp, ids }) =>
      each(ids, async (id) => assertDone(await mcp('get_job', { job_id: id }))),
    peer: plainSql(
      ({ sql, n }) =>
        each(range(n), (index) =>
          sql('select * from jobs join history on job_id = id where jobs.number = $1', [index + 1]),
        ),
      true,
    ),
  },
  listing('list', () => undefined, 'true'),
  listing(
    'search',
    ({ n }) => `index:${n >> 1}`,
    `payload @> jsonb_build_object('index', $2::int)`,
  ),
  {
    name: 'count',
    size: 500,
    prepare: (round) => addJobs(round, 'succeeded'),
    code: async ({ jobs }) => (await jobs.count({ tag: 'all' })).succeeded,
    http: async ({ api }) => (await api.countJobs({ tag: 'all' })).succeeded,
    cli: async ({ cli }) =>
      (await cli<{ succeeded: number }>(['api', 'count-jobs', '--tag', 'all'])).succeeded,
    peer: plainSql(countRows('jobs join history h on job_id = id group by h.state'), true),
  },
  {
    name: 'overview',
    size: 30,
    // Each queue has five dead jobs.
    prepare: async (round) => {
      await addJobs({ ...round, n: round.n * 5 }, 'dead', (index) => ({
        queue: `queue-${index % round.n}`,
      }));
      await round.sql(
        `delete from leasehold.queues where name not in (select queue from leasehold.jobs)`,
      );
    },
    http: async ({ api }) => countQueues(await api.readOverview({})),
    cli: async ({ cli }) => countQueues(await cli<Overview>(['status'])),
    mcp: async ({ mcp, n }) => {
      const { problems } = await mcp<{ problems: unknown[] }>('list_problems', {});
      return problems.length > 0 ? n : 0;
    },
  },
  {
    // The other reads behind the dashboard's pages.
    name: 'dashboard',
    size: 200,
    prepare: async (round) => {
      await addJobs(round, 'succeeded');
      await addJobs(round, 'dead');
    },
    http: async ({ api, n, ids: [id = ''] }) => {
      await api.readStats({ range: '24h' });
      await api.listErrors({});
      await api.readTypes({});
      await api.getQueue({ queue: 'plain' });
      await api.listDeadJobs({});
      await api.getJobTrace({ id });
      await api.listWorkers({});
      await api.listLimits({});
      await api.readEventLog({});
      await api.readPastDashboard({ at: new Date().toISOString() });
      return n;
    },
  },
  {
    name: 'logs-write',
    size: 500,
    app: { jobs: [logging] },
    code: (round) => runJob(round, logging),
    count: countLogs,
  },
  {
    name: 'logs-over-limit',
    size: 50_000,
    app: { jobs: [logging] },
    code: (round) => runJob(round, logging),
    count: async (round) => ((await countLogs(round)) > 0 ? logged : 0),
  },
  {
    name: 'logs-read',
    size: 500,
    app: { jobs: [logging] },
    prepare: (round) => runJob(round, logging),
    http: countLogs,
    cli: async ({ cli, ids: [id = ''] }) => (await cli<Logs>(['logs', id])).lines.length,
    mcp: ({ mcp, ids: [id] }) => readLogs((after) => mcp('get_job_logs', { job_id: id, after })),
  },
  {
    name: 'stream-write',
    size: 500,
    app: { jobs: [streaming] },
    code: (round) => runJob(round, streaming),
    kit: async ({ n }) => {
      let count = 0;
      await runOnce(streaming, n, { stream: () => void (count += 1) });
      return count;
    },
    count: countStreamed,
  },
  {
    name: 'stream-watch',
    size: 500,
    app: { jobs: [streaming] },
    prepare: (round) => runJob(round, streaming),
    code: countStreamed,
  },
];

/** Reads all pages. A search passes every job, and must find one. */
function listing(
  name: string,
  toSearch: (round: Pick<Round, 'n'>) => string | undefined,
  where: string,
): Feature {
  const counting =
    <Given extends Pick<Round, 'n'>>(
      read: (given: Given, filter: { search?: string }) => Promise<number>,
    ) =>
    async (given: Given): Promise<number> => {
      const search = toSearch(given);
      return search === undefined
        ? await read(given, {})
        : (await read(given, { search })) * given.n;
    };
  const toPage = ({ jobs, next_cursor }: Page) => [jobs.length, next_cursor] as const;
  return {
    name,
    size: 300,
    prepare: (round) => addJobs(round, 'succeeded'),
    code: counting(({ jobs }: Round, filter) =>
      sumPages<string>(async (cursor) => {
        const page = await jobs.list({ ...filter, limit: 200, cursor });
        return [page.jobs.length, page.nextCursor];
      }),
    ),
    http: counting(({ api }: Round, filter) =>
      sumPages<string>(async (cursor) =>
        toPage(await api.listJobs({ ...filter, limit: 200, cursor })),
      ),
    ),
    cli: counting(
      async ({ cli }: Round, filter) =>
        (await cli<Page>(['list', ...Object.values(filter), '--all'])).jobs.length,
    ),
    mcp: counting(({ mcp }: Round, filter) =>
      sumPages<string>(async (cursor) =>
        toPage(await mcp<Page>('list_jobs', { ...filter, limit: 200, cursor })),
      ),
    ),
    peer: plainSql(
      counting(({ sql, n }, { search }) =>
        sumPages<unknown>(async (before) => {
          const rows = await sql(
            `select j.*, (select max(at) from history where job_id = id) from jobs j
             where number < $1 and ${where} order by number desc limit 200`,
            [before ?? n + 1, ...(search === undefined ? [] : [n >> 1])],
          );
          return [rows.length, rows[199]?.['number']];
        }),
      ),
      true,
    ),
  };
}

function assertDone(job: { readonly state: string } | undefined): void {
  assert.equal(job?.state, 'succeeded');
}

function countQueues({ queues, left_out }: Overview): number {
  return queues.length + left_out;
}
