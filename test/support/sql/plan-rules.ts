import { buffers, nodes, type ExplainedStatement } from './explained.ts';

/** The most pages that one claim may read, however long the queue is. */
export const MAX_CLAIM_BUFFERS = 50;

/**
 * The claim to measure, with the longest lease that a queue's default timeout allows. On a busy machine, a lease of 30 s expires
 * while the table is being filled. The next claim would then recover that job, which reads more pages.
 */
export const LONG_CLAIM = 'select * from leasehold.claim($1, $2, $3, p_lease_seconds => 900)';

/**
 * Lists what is wrong with the plans of one frequent call: a sort, a bitmap scan, a sequential scan, or rows that
 * were read and thrown away. Empty when all is well.
 *
 * @param sortsItsInput the call may sort, because it sorts its batch first
 */
export function planFaults(
  statements: readonly ExplainedStatement[],
  { sortsItsInput = false } = {},
): string[] {
  const faults: string[] = [];
  if (statements.length === 0) faults.push('no statement ran');
  const refused = sortsItsInput ? /Bitmap|Seq Scan/ : /Sort|Bitmap|Seq Scan/;
  for (const { plan, text } of statements) {
    for (const node of nodes(plan)) {
      const type = node['Node Type'];
      const where = `${type} in: ${text.replaceAll(/\s+/g, ' ').slice(0, 120)}`;
      if (refused.test(type)) faults.push(where);
      if (node['Relation Name'] === 'job_state' && (node['Rows Removed by Filter'] ?? 0) > 0) {
        faults.push(`${node['Rows Removed by Filter']} rows removed by filter, ${where}`);
      }
    }
  }
  return faults;
}

/** Lists plan faults, and a claim that reads too many pages. */
export function claimFaults(statements: readonly ExplainedStatement[]): string[] {
  const faults = planFaults(statements);
  const pages = pagesOf(statements);
  if (pages > MAX_CLAIM_BUFFERS) faults.push(`${pages} buffers, more than ${MAX_CLAIM_BUFFERS}`);
  return faults;
}

/** Number of pages that a call read, with all statements inside it. */
export function pagesOf(statements: readonly ExplainedStatement[]): number {
  const outer = statements.at(-1);
  return outer === undefined ? 0 : buffers(outer.plan);
}
