import { TABLES_WITHOUT_TRIGGER } from '../../../functions/platforms/node/migrations/citus.ts';
import type { Query } from './database.ts';
import { fail, ok } from './finding.ts';
import type { Finding } from './finding.ts';

const IS_OURS = `objid in (select objid from pg_depend where refobjid = 'leasehold'::regnamespace union select 'leasehold'::regnamespace::oid)`;

const PROBLEMS = {
  is_shared: [
    'Citus is managing some Leasehold tables, but they must be local to each node',
    'On the coordinator, call undistribute_table for each of them.',
  ],
  is_copied: [
    'Citus propagates this schema, so dropping or renaming it on the coordinator would affect the jobs on every node',
    `Drop your views and "begin atomic" functions that use it. Then run this on each node, as a superuser: delete from pg_dist_object where ${IS_OURS}`,
  ],
  is_one_phase: [
    'two-phase commit is not enforced, so a crash could commit your rows but lose the job enqueued with them',
    'Run "npx leasehold migrate" on the coordinator, and then on this node.',
  ],
  never_recovers: [
    'Citus will not recover two-phase commits interrupted by a crash',
    'Reset citus.recover_2pc_interval.',
  ],
} as const;

/** Checks this node of a Citus cluster. Returns no findings if the database doesn't use Citus. */
export async function checkCitus(query: Query): Promise<Finding[]> {
  const check = 'database.citus';
  if ((await query(`select from pg_extension where extname = 'citus'`)).length === 0) return [];
  const [node] = await query<Record<string, boolean>>(
    `select current_setting('citus.recover_2pc_interval') in ('-1', '0') as never_recovers,
       exists (select from pg_dist_partition join pg_class c on c.oid = logicalrelid
         where c.relnamespace = 'leasehold'::regnamespace) as is_shared,
       exists (select from pg_dist_object where ${IS_OURS}) as is_copied,
       exists (${TABLES_WITHOUT_TRIGGER}) or not exists (
         select from pg_dist_partition where logicalrelid = to_regclass('leasehold_citus.two_phase')) as is_one_phase
     from pg_dist_node limit 1`,
  );
  if (node === undefined) return [];
  const problems = Object.entries(PROBLEMS).filter(([name]) => node[name]);
  return problems.length === 0
    ? [ok(check, 'the tables are local to this node, and commit with your rows in two phases')]
    : problems.map(([, [found, todo]]) => fail(check, found, todo));
}
