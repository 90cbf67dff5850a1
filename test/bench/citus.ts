import pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { migrate } from '../../infra/migrate.ts';
import { enqueue } from '../../shared/jobs/enqueue.ts';
import { citusBinaries, findTenant, NO_CITUS, startCluster, startNode } from '../support/citus.ts';
import type { CitusNode } from '../support/citus.ts';
import { openPostgresTime } from './package/measure.ts';
import type { Bench, Table } from './support/bench.ts';
import { interleave } from './support/rounds.ts';
import { median, ratio, spreadText } from './support/stats.ts';
import { directSql, leaseholdCalls, QUEUE } from './support/systems/leasehold-calls.ts';

type Session = Awaited<ReturnType<typeof openSession>>;
/** In µs per job or transaction. */
interface Cost {
  readonly processor: number;
  readonly elapsed: number;
}

export const citusBench: Bench<{ jobs: number; repeats: number }> = {
  name: 'citus',
  summary:
    'processor time per job on one to three Citus nodes, and the price of a two-phase commit',
  full: { jobs: 100, repeats: 5 },
  short: { jobs: 30, repeats: 1 },
  run: async ({ progress }, { jobs, repeats }) => {
    if (citusBinaries() === undefined)
      return { tables: [], targets: [], notes: [`This benchmark is left out. ${NO_CITUS}`] };
    await using cleanup = new AsyncDisposableStack();
    const clusters = new Map([
      ['plain Postgres', [await openSession(cleanup, await startNode(cleanup))]],
    ]);
    for (const size of [1, 2, 3]) {
      const sessions = [];
      for (const node of await startCluster(cleanup, size))
        sessions.push(await openSession(cleanup, node));
      clusters.set(size === 1 ? '1 node' : `${size} nodes`, sessions);
    }
    const options = { repeats, warmUps: 1, progress, what: `${jobs} jobs` };
    const perJob = await interleave(
      [...clusters].map(([name, sessions]) => ({
        name,
        measure: () =>
          measure(sessions, jobs * sessions.length, async () => {
            for (const session of sessions) await session.runJobs(jobs);
          }),
      })),
      options,
    );

    const three = clusters.get('3 nodes') as [Session, Session, Session];
    const [, home, other] = three;
    const perCommit = await interleave(
      [
        { name: 'row on the same node', tenant: await findTenant(home.node), isForced: true },
        {
          name: 'on another, one phase (unsafe)',
          tenant: await findTenant(other.node),
          isForced: false,
        },
        { name: 'on another, two phases', tenant: await findTenant(other.node), isForced: true },
      ].map(({ name, tenant, isForced }) => ({
        name,
        measure: () => measure(three, jobs, () => home.placeOrders(jobs, tenant, isForced)),
      })),
      options,
    );
    const { rows } = await home.node.pool.query<{ versions: string }>(
      `select format('Citus %s on Postgres %s', current_setting('citus.version'), current_setting('server_version')) as versions`,
    );
    return {
      tables: [
        toTable('µs per job that is added, claimed and completed alone', 'database', perJob),
        toTable('µs per transaction with one row and one job, on three nodes', 'commit', perCommit),
      ],
      targets: ['1 node', 'plain Postgres'].map((base) => ({
        name: `processor time per job on 3 Citus nodes ÷ ${base}`,
        measured: median(
          (perJob.get('3 nodes') ?? []).map(({ processor }, round) =>
            ratio(processor, perJob.get(base)?.[round]?.processor ?? 0),
          ),
        ),
        bound: 1.2,
        kind: 'most',
      })),
      notes: [
        `This benchmark starts its own servers: ${rows[0]?.versions}, with fsync.`,
        'The nodes shared one machine and took turns, so the figures show neither throughput nor the delay of a network.',
      ],
    };
  },
};

async function openSession(cleanup: AsyncDisposableStack, node: CitusNode) {
  await migrate({ connectionString: node.url });
  const connect = async () => {
    const client = new pg.Client({ connectionString: node.url });
    await client.connect();
    return cleanup.adopt(client, () => client.end());
  };
  const client = await connect();
  const sql = directSql(client);
  const calls = leaseholdCalls(client, 'bench', sql);
  const add = () =>
    enqueue(sql, { job: { id: uuidv7(), queue: QUEUE, type: QUEUE, payload: {} }, actor: 'bench' });
  return {
    node,
    usedMicros: await openPostgresTime(await connect()),
    runJobs: async (count: number) => {
      for (let index = 0; index < count; index += 1) await add();
      for (let job = await calls.claim(); job; job = await calls.claim()) await calls.complete(job);
    },
    placeOrders: async (count: number, tenant: number, isForced: boolean) => {
      // With this setting on, our trigger believes that it has already run.
      await client.query(`select set_config('leasehold_citus.is_forced', $1, false)`, [
        isForced ? '' : 'on',
      ]);
      for (let index = 0; index < count; index += 1) {
        await client.query('begin');
        await client.query('insert into ledger (tenant) values ($1)', [tenant]);
        await add();
        await client.query('commit');
      }
    },
  };
}

async function measure(
  sessions: readonly Session[],
  count: number,
  run: () => Promise<void>,
): Promise<Cost> {
  const used = () => sessions.reduce((sum, { usedMicros }) => sum + usedMicros(), 0);
  const [before, start] = [used(), performance.now()];
  await run();
  const elapsed = (1000 * (performance.now() - start)) / count;
  return { elapsed, processor: (used() - before) / count };
}

function toTable(
  title: string,
  column: string,
  rounds: ReadonlyMap<string, readonly Cost[]>,
): Table {
  return {
    title: `${title}, median (min–max)`,
    columns: [column, 'processor time of all nodes', 'elapsed time'],
    rows: [...rounds].map(([name, costs]) => [
      name,
      spreadText(costs.map(({ processor }) => processor)),
      spreadText(costs.map(({ elapsed }) => elapsed)),
    ]),
  };
}
