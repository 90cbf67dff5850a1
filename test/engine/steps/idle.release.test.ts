import { expect, test } from 'vitest';

import { createJobs } from '../../../functions/app/jobs.ts';
import { defineJob } from '../../../functions/package/index.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createFunctionHost } from '../dispatch/support/function-host.ts';

const MINUTE_MS = 60_000;

/** Adds 100 jobs and suspends them, as their handlers would. */
const SUSPEND = `do $$
declare
  c record;
  v_kind text;
begin
  for i in 1..100 loop
    perform leasehold.enqueue(leasehold.new_job_id(), 'nap', 'nap', 'null');
    select * into strict c from leasehold.claim('nap', 'test', leasehold.new_job_id());
    v_kind := case when i = 1 then 'question' when i < 50 then 'signal' else 'sleep' end;
    perform leasehold.wait(c.job_id, 'test', c.fencing_token, jsonb_build_array(jsonb_build_object(
      'name', 'rest', 'kind', v_kind, 'timeout_ms', case v_kind when 'sleep' then 259200000 end,
      'options', case v_kind when 'question' then '{"question": "Ship?"}' when 'signal' then '{"signals": ["go"]}' else '{}' end::jsonb)));
  end loop;
end $$`;

const db = await useDatabase({ clock: 'shared' });

test('10,000 waiting jobs cause no statement in an hour, and the next one wakes on time', async () => {
  const nap = defineJob({ type: 'nap', run: (_job, ctx) => ctx.sleep('rest', '70 min') });
  const host = createFunctionHost(db, { jobs: [nap], sweepMs: null });
  const { pool } = db;
  for (let count = 0; count < 100; count += 1) await pool.query(SUSPEND);
  const jobs = createJobs({ deps: async () => host.deps });
  const { id } = await jobs.enqueue(nap);
  await host.check();
  await host.settle();
  await host.pass(MINUTE_MS);
  expect(
    (await pool.query("select from leasehold.job_state where waits_for = 'rest'")).rowCount,
  ).toBe(10_001);

  const idleHour = async (): Promise<void> => {
    // Moving the time rewrites every row, so the cron runs less often than each minute.
    for (let quarter = 0; quarter < 4; quarter += 1) {
      await host.pass(15 * MINUTE_MS, { cron: false });
      await host.check();
    }
  };
  expect(await host.requests(idleHour)).toBe(0);
  const runAt = (await jobs.get(id))?.runAt.getTime() ?? 0;
  expect(Math.abs((host.alarm.alarm ?? Infinity) - runAt)).toBeLessThan(1000);
  await host.pass(runAt + 1000 - Date.now(), { cron: false });
  expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
}, 180_000);
