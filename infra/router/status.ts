import type pg from 'pg';

import type { Query } from '../cli/doctor/database.ts';
import { fail, ok, skipped } from '../cli/doctor/finding.ts';
import type { Finding } from '../cli/doctor/finding.ts';
import { facts } from '../cli/terminal.ts';
import { hasTable } from './addresses.ts';

type DatabaseStatus = { name: string; queues: string[]; problem: string | null };
type UnfinishedMove = { queues: string[]; source: string; target: string };

interface RouterStatus {
  readonly databases: readonly DatabaseStatus[];
  readonly unfinished_moves: readonly UnfinishedMove[];
}

/** Reads the placements, and calls each shard from the router. Needs the rights of the router's owner. */
export async function readStatus(router: pg.Client): Promise<RouterStatus> {
  if (!(await hasTable(router, 'leasehold_router.databases'))) {
    throw new Error('DATABASE_URL names no shard router. To create one, run: npx leasehold router');
  }
  const { rows: databases } = await router.query<DatabaseStatus>(
    `select d.name, array(select p.queue from leasehold_router.placements p where p.database = d.name order by 1) as queues
     from leasehold_router.databases d order by d.name <> 'home', d.name`,
  );
  for (const database of databases) database.problem = await reachProblem(router, database.name);
  const moves = await router.query<UnfinishedMove>(
    'select queues, source, target from leasehold_router.unfinished_move',
  );
  return { databases, unfinished_moves: moves.rows };
}

/** Why the shard router cannot reach this database. Null if it can. */
export async function reachProblem(router: pg.Client, name: string): Promise<string | null> {
  try {
    await router.query(`select from leasehold_proxy.schema_version($1, '')`, [name]);
    return null;
  } catch (error) {
    return String(error)
      .replace(/^.*?\(\d+\): (\[.*?\] \w+: )?/, '')
      .replaceAll(/\s+/g, ' ')
      .trim();
  }
}

export function statusText({ databases, unfinished_moves: moves }: RouterStatus): string {
  return facts([
    ...databases.map(({ name, queues, problem }): [string, string] => {
      const placed = name === 'home' ? 'all other queues' : queues.join(', ') || 'no queues';
      return [name, problem === null ? `up    ${placed}` : `down  ${placed} (${problem})`];
    }),
    ...moves.map(({ queues, target }): [string, string] => [
      'moving',
      `If it was interrupted, run: leasehold router move ${queues.join(' ')} --to ${target}`,
    ]),
  ]);
}

/** The doctor's checks for a shard router. They need only the role `reader`. */
export async function checkRouterDatabases(query: Query): Promise<Finding[]> {
  const [row] = await query<{ down: string[] | null }>(
    `select leasehold.list_queues(null, 1, '[]') -> 'databases_left_out' as down`,
  );
  return [
    row?.down
      ? fail(
          'database.router',
          `the shard router cannot reach: ${row.down.join(', ')}`,
          'For the reason, run: leasehold router status',
        )
      : ok('database.router', 'the shard router reaches all its databases'),
    skipped(
      'database.schema',
      'a shard router has no jobs of its own',
      'Run the doctor again with DATABASE_URL set to each of its databases.',
    ),
  ];
}
