import type { DoctorDatabase } from '../cli/doctor/database.ts';
import { fail, ok, skipped, type Finding } from '../cli/doctor/finding.ts';

/** The doctor's checks for a front. They need only the rights of `leasehold_reader`. */
export async function checkFrontDatabases({ query }: DoctorDatabase): Promise<Finding[]> {
  const [row] = await query<{ down: string[] | null }>(
    `select leasehold.list_queues(null, 1, '[]') -> 'databases_left_out' as down`,
  );
  return [
    row?.down
      ? fail(
          'database.front',
          `the front cannot reach: ${row.down.join(', ')}`,
          'For the reason, run: leasehold front status',
        )
      : ok('database.front', 'the front reaches all its databases'),
    skipped(
      'database.schema',
      'a front has no jobs of its own',
      'Run the doctor again with DATABASE_URL set to each of its databases.',
    ),
  ];
}
