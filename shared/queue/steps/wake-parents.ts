import type { Sql } from '../../ports.ts';

/**
 * Makes jobs due whose last child has ended, and returns their queues. It skips locked parents, so a drain must follow. Safe
 * to repeat.
 */
export async function wakeParents(sql: Sql): Promise<readonly string[]> {
  const [row] = await sql.query<{ queues: string[] | null }>(
    'select leasehold.wake_parents() as queues',
    [],
  );
  return row?.queues ?? [];
}
