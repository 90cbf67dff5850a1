/** Schedules that fail never delay other schedules, and they report what is wrong. */
import { expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import type { Schedule } from '../../../shared/schedules/schemas.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import { useApp } from '../../support/app.ts';
import { TICKING_APP, withSchedules } from './support/with-schedules.ts';

const app = await useApp(TICKING_APP);
const db = app.database;
const schedules = withSchedules(app);

async function breakZone(name: string): Promise<void> {
  await schedules.put(name);
  await schedules.pass(61);
  await db.pool.query("update leasehold.schedules set time_zone = 'Mars/Base' where name = $1", [
    name,
  ]);
}

async function quarantine(): Promise<readonly { readonly id: string }[]> {
  const { rows } = await db.pool.query<{ id: string }>('select id from leasehold.quarantine');
  return rows;
}

test('a hundred schedules that fail do not stop a healthy one', { tags: 'slow' }, async () => {
  await schedules.put('healthy');
  await schedules.pass(61);
  await db.pool.query(
    `select leasehold.put_schedule(
       jsonb_build_object('name', 'broken ' || i, 'cron', '* * * * *', 'time_zone', 'Mars/Base', 'queue', 'q', 'type', 't'),
       clock_timestamp() - interval '1 hour', 'test')
     from generate_series(1, 100) i`,
  );
  expect(await fireSchedules(app.deps())).toMatchObject({ decided: 1, failed: 100 });
  expect((await schedules.fired('healthy')).length).toBeGreaterThan(0);
  // Until their next attempt they cost a tick nothing.
  expect(await fireSchedules(app.deps())).toMatchObject({ decided: 0, failed: 0 });
});

test('a schedule that fails shows the error and the time of the next attempt', async () => {
  await breakZone('broken');
  await fireSchedules(app.deps());
  const schedule: Schedule | null = await callValue(app.http.sql, 'get_schedule', {
    name: 'broken',
  });
  expect(schedule?.failure).toMatchObject({
    message: expect.stringContaining('time_zone must be the IANA name') as string,
    failures: 1,
  });
  const waitMs = Date.parse(schedule?.failure?.retry_at ?? '') - Date.now();
  expect(waitMs).toBeGreaterThan(59_000);
  expect(waitMs).toBeLessThanOrEqual(60_000);
});

test('a correction, a resume or a deletion removes the error', async () => {
  await breakZone('broken');
  await fireSchedules(app.deps());
  expect(await schedules.put('broken')).toMatchObject({ failure: null });

  await breakZone('broken');
  await fireSchedules(app.deps());
  expect(await quarantine()).toHaveLength(1);
  await callValue(app.http.sql, 'set_schedule_paused', {
    name: 'broken',
    paused: true,
    actor: 'maria',
  });
  const resumed: Schedule | null = await callValue(app.http.sql, 'set_schedule_paused', {
    name: 'broken',
    paused: false,
    actor: 'maria',
  });
  expect(resumed).toMatchObject({ failure: null });

  await fireSchedules(app.deps());
  expect(await quarantine()).toHaveLength(1);
  await callValue(app.http.sql, 'delete_schedule', { name: 'broken', actor: 'maria' });
  expect(await quarantine()).toEqual([]);
});

test('a schedule that is corrected outside the API fires at its next attempt, and the error is removed', async () => {
  await breakZone('broken');
  await fireSchedules(app.deps());
  await db.pool.query(`update leasehold.schedules set time_zone = 'UTC'`);
  await schedules.pass(60);
  expect(await fireSchedules(app.deps())).toMatchObject({ decided: 1, failed: 0 });
  expect(await callValue(app.http.sql, 'get_schedule', { name: 'broken' })).toMatchObject({
    failure: null,
  });
});

test.each([
  ['a lost connection', { kind: 'drop_before' }],
  ['a missing privilege', { kind: 'sql_error', code: '42501' }],
] as const)('%s is not the fault of the schedule', async (_, fault) => {
  await schedules.put('any');
  await schedules.pass(61);
  app.http.endpoint.faults.next(fault, { match: /fire_schedule/, times: 1000 });
  expect(await fireSchedules(app.deps())).toMatchObject({ decided: 0, failed: 1 });
  expect(await quarantine()).toEqual([]);
});

test('an error is not recorded when another tick has already handled the schedule', async () => {
  const { decided_until: decidedUntil } = await schedules.put('raced');
  const failure = { name: 'raced', sqlstate: 'XX000', message: 'too late' };
  await schedules.pass(61);
  await fireSchedules(app.deps());
  expect(
    await callValue(app.http.sql, 'quarantine_schedule', {
      ...failure,
      decided_until: decidedUntil,
    }),
  ).toBeNull();
  expect(await quarantine()).toEqual([]);
});

test('a slot does not create a deleted queue again', async () => {
  await schedules.put('orphan', { queue: 'deleted' });
  await schedules.pass(61);
  await db.pool.query("delete from leasehold.queues where name = 'deleted'");
  expect(await fireSchedules(app.deps())).toMatchObject({ decided: 0, failed: 1 });
  const { rows } = await db.pool.query("select from leasehold.queues where name = 'deleted'");
  expect(rows).toEqual([]);
  expect(await callValue(app.http.sql, 'get_schedule', { name: 'orphan' })).toMatchObject({
    failure: { message: expect.stringContaining('there is no queue "deleted"') as string },
  });
});
