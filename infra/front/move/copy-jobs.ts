import { checkJobIds, checkLinks } from './checks.ts';
import { copyRows } from './copy-rows.ts';
import { deleteJobs } from './delete-rows.ts';
import { jobPages, JOBS_PER_PAGE, type Move } from './move.ts';
import { JOB_TABLES } from './tables.ts';

/** Copies the finished jobs, with one commit per page. It lists the other jobs for `copyChangedJobs`. */
export async function copyHistory(move: Move): Promise<void> {
  const { source, target, queues } = move;
  // The source has counted the copied events, so the charts of the target must start after transaction 0.
  await target.rows(`update leasehold.stats_cursor set xact_id = '1' where xact_id = '0'`);
  let count = 0;
  for await (const ids of jobPages(source, queues)) {
    await source.transaction(async () => {
      const finished = await source.rows<{ id: string }>(
        `with live as (
           insert into leasehold_guard.changed_jobs select job_id from leasehold.job_state where job_id = any ($1)
           returning job_id
         )
         select unnest($1::uuid[]) as id except select job_id from live`,
        [ids],
      );
      await target.transaction(() =>
        copyJobs(
          move,
          finished.map(({ id }) => id),
        ),
      );
      count += finished.length;
    }, 'repeatable read');
    await move.report('history', count);
  }
}

/**
 * Goes once through the jobs that the guard has listed as changed, and replaces their copies. Returns how many.
 * The target must be in a transaction.
 */
export async function copyChangedJobs(
  move: Move,
  onPage?: (jobs: number) => void | Promise<void>,
): Promise<number> {
  const { source } = move;
  // Stop at the job that is the newest now, or fast producers would keep this round going for ever.
  const last = await source.value<string | null>(
    'select job_id from leasehold_guard.changed_jobs order by job_id desc limit 1',
  );
  let count = 0;
  let ids: string[] = [];
  do {
    // Read the list and the rows in one snapshot, so that a later change stays in the list.
    await source.transaction(async () => {
      ids = await source.value(
        `array(select distinct job_id from leasehold_guard.changed_jobs
         where ($1::uuid is null or job_id > $1) and job_id <= $2 order by job_id limit $3)`,
        [ids.at(-1), last, JOBS_PER_PAGE],
      );
      await source.rows('delete from leasehold_guard.changed_jobs where job_id = any ($1)', [ids]);
      // A slow transaction may have listed jobs of other queues, for an earlier move that was undone.
      const own = await source.value<string[]>(
        'array(select unnest($1::uuid[]) except select id from leasehold.jobs where id = any ($1) and queue <> all ($2))',
        [ids, move.queues],
      );
      await checkLinks(move, own);
      await checkJobIds(move, own);
      await deleteJobs(move.target, own);
      await copyJobs(move, own);
    }, 'repeatable read');
    count += ids.length;
    await onPage?.(ids.length);
  } while (ids.length === JOBS_PER_PAGE);
  return count;
}

async function copyJobs(move: Move, ids: readonly string[]): Promise<void> {
  if (ids.length === 0) return;
  for (const [table, rows] of Object.entries(JOB_TABLES)) {
    await copyRows(move, table, `select * from leasehold.${table} where ${rows}`, [ids]);
  }
}
