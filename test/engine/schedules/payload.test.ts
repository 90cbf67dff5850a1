import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../shared/database/call-sql.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import type { JsonValue } from '../../../shared/lib/json.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import { makeDue, tryClaim } from '../../support/sql/lease-core.ts';
import type { ClaimedJob } from '../../support/sql/lease-core.ts';
import { createTickWorld } from './support/tick-world.ts';
import type { TickWorld } from './support/tick-world.ts';

let world: TickWorld;
beforeAll(async () => {
  world = await createTickWorld();
});
afterAll(() => world.close());

const error = { code: 'broken', message: 'It does not work.' };

const PAYLOADS: readonly (readonly [name: string, payload: JsonValue])[] = [
  [
    'an object',
    { to: 'ada@example.com', list: [1, 2.5, -0.25, true, null], nested: { a: { b: [] } } },
  ],
  ['a text that reads as JSON', '{"to": "ada@example.com"}'],
  ['a text that was encoded twice', '"\\"quoted\\""'],
  ['odd characters', 'é \u2028 \u{1f600} \\ " \n \t \u007f'],
  ['null', null],
  ['an empty text', ''],
  ['a number at the edge', 9007199254740991],
  [
    'keys with the names of built-in properties',
    JSON.parse('{"__proto__": 1, "constructor": 2}') as JsonValue,
  ],
];

describe('the payload of a schedule never changes', () => {
  test.each(PAYLOADS)(
    '%s, after firing, a retry and five retries of the dead job',
    async (name, payload) => {
      const queue = `queue of ${name}`;
      await world.put(name, { queue, payload, max_attempts: 2 });
      // Save the schedule again, as each deployment does. The payload must not be encoded twice.
      await world.put(name, { queue, payload, max_attempts: 2 });
      await world.pass(61);
      await fireSchedules(world.deps());
      const [first] = await world.fired(name);
      const jobId = first?.jobId ?? '';
      await world.database.pool.query('delete from leasehold.job_state where job_id <> $1', [
        jobId,
      ]);

      for (let round = 0; round <= 5; round += 1) {
        for (const attempt of [1, 2]) {
          const job = await claimNow(queue, jobId);
          expect(job).toMatchObject({ job_id: jobId, attempt });
          expect(job.payload).toEqual(payload);
          const { fencing_token: fencingToken } = job;
          await callRow(world.http.sql, 'fail', {
            job_id: jobId,
            owner: 'worker',
            fencing_token: fencingToken,
            error,
            class: 'transient',
          });
        }
        const [retried] = await callSql(world.http.sql, 'retry', {
          job_ids: [jobId],
          reason: 'again',
          actor: 'maria',
        });
        expect(retried).toMatchObject({ outcome: 'retried' });
      }
      expect(
        (await callValue<'get_job', Job | null>(world.http.sql, 'get_job', { job_id: jobId }))
          ?.payload,
      ).toEqual(payload);
      const { rows } = await world.database.pool.query<{ stored: unknown; same: boolean }>(
        `select j.payload as stored, j.payload = s.payload as same
       from leasehold.jobs j
       join leasehold.schedules s on s.name = $2
       where j.id = $1`,
        [jobId, name],
      );
      expect(rows).toEqual([{ stored: payload, same: true }]);
    },
  );
});

async function claimNow(queue: string, jobId: string): Promise<ClaimedJob> {
  await makeDue(world.database.pool, jobId);
  const claimed = await tryClaim(world.http.sql, { queue, owner: 'worker', claim_id: uuidv7() });
  if (claimed === undefined) throw new Error('nothing to claim');
  return claimed;
}
