/** While a job type moves, its old and its new queue share their ordering keys. A key must then work as it does in one queue. */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, tryClaim } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';

const { pool, sql } = await useDatabase();

const error = { code: 'broken', message: 'Broken.' };
const ENDINGS: Record<string, (lease: Lease) => Promise<unknown>> = {
  'is running': async () => undefined,
  'has succeeded': (lease) => callRow(sql, 'complete', lease),
  'was released': (lease) => callRow(sql, 'release', lease),
  'has failed': (lease) => callRow(sql, 'fail', { ...lease, error }),
  'has failed permanently': (lease) =>
    callRow(sql, 'fail', { ...lease, error, class: 'permanent' }),
};
const SETTINGS = ['block', 'continue'].flatMap((key_after_death) => [
  { key_after_death },
  { key_after_death, on_exhausted: 'escalate', escalate_after: 1 },
]);

test.each(Object.entries(ENDINGS))(
  'if the first job of a key %s, the second starts in another queue exactly when it would in the same one',
  async (_, end) => {
    let cases = 0;
    /** Returns whether the second job starts. */
    const starts = async (settings: object, isShared: boolean, isLate: boolean) => {
      const first = `first-${(cases += 1)}`;
      const second = isShared ? `second-${cases}` : first;
      for (const queue of new Set([first, second]))
        await callSql(sql, 'configure_queue', { queue, settings: { ...settings }, actor: 'test' });
      await pool.query(
        `update leasehold.queues set shares_keys_with = nullif(array_remove($1, name), '{}') where name = any ($1)`,
        [[first, second]],
      );
      await addJob(sql, { queue: first, ordering_key: 'acme' });
      const lease = await claimJob(sql, first);
      const addSecond = () => addJob(sql, { queue: second, ordering_key: 'acme' });
      const early = isLate ? undefined : await addSecond();
      await end(lease);
      const id = early ?? (await addSecond());
      return (
        (await tryClaim(sql, { queue: second, owner: 'worker-b', claim_id: uuidv7() }))?.job_id ===
        id
      );
    };
    for (const settings of SETTINGS)
      for (const isLate of [false, true]) {
        const inOneQueue = await starts(settings, false, isLate);
        const inTwoQueues = await starts(settings, true, isLate);
        expect({ settings, isLate, starts: inTwoQueues }).toEqual({
          settings,
          isLate,
          starts: inOneQueue,
        });
      }
  },
);
