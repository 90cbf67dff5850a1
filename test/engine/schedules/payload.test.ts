import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../shared/database/call-sql.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import type { JsonValue } from '../../../shared/lib/json.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import { useApp } from '../../support/app.ts';
import { makeDue, tryClaim } from '../../support/sql/lease-core.ts';
import type { ClaimedJob } from '../../support/sql/lease-core.ts';
import { TICKING_APP, withSchedules } from './support/with-schedules.ts';

const app = await useApp(TICKING_APP);
const db = app.database;
const schedules = withSchedules(app);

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
  for (const [name, payload] of PAYLOADS) {
    test(
      `${name}, after firing, a retry and two retries of the dead job`,
      name !== 'a text that reads as JSON' ? { tags: 'slow' } : {},
      async () => {
        const queue = `queue of ${name}`;
        await schedules.put(name, { queue, payload, max_attempts: 2 });
        // Save the schedule again, as each deployment does. The payload must not be encoded twice.
        await schedules.put(name, { queue, payload, max_attempts: 2 });
        await schedules.pass(61);
        await fireSchedules(app.deps());
        const [first] = await schedules.fired(name);
        const jobId = first?.jobId ?? '';

        for (let round = 0; round < 2; round += 1) {
          for (const attempt of [1, 2]) {
            const job = await claimNow(queue, jobId);
            expect(job).toMatchObject({ job_id: jobId, attempt });
            expect(job.payload).toEqual(payload);
            const { fencing_token: fencingToken } = job;
            await callRow(app.http.sql, 'fail', {
              job_id: jobId,
              owner: 'worker',
              fencing_token: fencingToken,
              error,
              class: 'transient',
            });
          }
          const [retried] = await callSql(app.http.sql, 'retry', {
            job_ids: [jobId],
            reason: 'again',
            actor: 'maria',
          });
          expect(retried).toMatchObject({ outcome: 'retried' });
        }
        expect(
          (await callValue<'get_job', Job | null>(app.http.sql, 'get_job', { job_id: jobId }))
            ?.payload,
        ).toEqual(payload);
        const { rows } = await db.pool.query<{ stored: unknown; same: boolean }>(
          `select j.payload as stored, j.payload = s.payload as same
       from leasehold.jobs j
       join leasehold.schedules s on s.name = $2
       where j.id = $1`,
          [jobId, name],
        );
        expect(rows).toEqual([{ stored: payload, same: true }]);
      },
    );
  }
});

async function claimNow(queue: string, jobId: string): Promise<ClaimedJob> {
  await makeDue(db.pool, jobId);
  const claimed = await tryClaim(app.http.sql, { queue, owner: 'worker', claim_id: uuidv7() });
  if (claimed === undefined) throw new Error('nothing to claim');
  return claimed;
}
