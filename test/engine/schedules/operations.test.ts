import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import type { Schedule } from '../../../shared/schedules/schemas.ts';
import type { ScheduleSettings } from './support/with-schedules.ts';
import { useDatabase } from '../../support/fixture.ts';

const database = await useDatabase();

const SETTINGS: ScheduleSettings = {
  name: 'nightly',
  cron: '30 2 * * *',
  time_zone: 'Europe/Oslo',
  queue: 'reports',
  type: 'report',
  payload: { a: [1, null] },
  priority: 'low',
  max_attempts: 3,
  max_errors: 2,
  max_crashes: 2,
  escalate_after: null,
  payload_types: null,
  retry_for_seconds: null,
  schema_version: 2,
  ordering_key: null,
  dedup_key: null,
  on_duplicate: null,
  unique_key: null,
  debounce_key: null,
  debounce_seconds: null,
  max_wait_seconds: null,
  expires_in_seconds: null,
  tags: ['night'],
  headers: { tenant: 'acme' },
  missed: 'all',
  missed_limit: 7,
  overlap: 'skip',
};
const NEXT = '2030-01-01T01:30:00.000Z';

async function put(bent: Partial<ScheduleSettings> = {}): Promise<Schedule> {
  const schedule = { ...SETTINGS, ...bent };
  return await callValue(database.sql, 'put_schedule', {
    schedule,
    next_slot_at: NEXT,
    actor: 'maria',
  });
}

test('a saved schedule is returned in the format of the API', async () => {
  const stored = await put();
  expect(stored).toEqual({
    ...SETTINGS,
    paused: false,
    failure: null,
    next_slot_at: NEXT,
    decided_until: expect.stringMatching(/Z$/) as string,
    last_job_id: null,
    created_at: expect.stringMatching(/Z$/) as string,
    created_by: 'maria',
    from_code: false,
    updated_at: expect.stringMatching(/Z$/) as string,
  });
  expect(await callValue(database.sql, 'get_schedule', { name: 'nightly' })).toEqual(stored);
  expect(await callValue(database.sql, 'get_schedule', { name: 'other' })).toBeNull();
  const { rows } = await database.pool.query(
    'select leasehold.schedule_document(s) as document from leasehold.schedules s',
  );
  expect(rows).toEqual([{ document: stored }]);
});

test('saving a schedule again changes it and keeps its creator', async () => {
  const first = await put();
  const schedule = { ...SETTINGS, payload: 'other' };
  const second: Schedule = await callValue(database.sql, 'put_schedule', {
    schedule,
    next_slot_at: NEXT,
    actor: 'john',
  });
  expect(second).toMatchObject({ payload: 'other', created_by: 'maria' });
  expect(second.created_at).toBe(first.created_at);
});

test('a tick that has already read a schedule creates no job once the schedule is paused', async () => {
  const { decided_until: decidedUntil } = await put();
  await callValue(database.sql, 'set_schedule_paused', {
    name: 'nightly',
    paused: true,
    actor: 'maria',
  });
  const slots = [{ at: NEXT, job_id: uuidv7() }];
  const firing = {
    name: 'nightly',
    decided_until: decidedUntil,
    slots,
    until: NEXT,
    next_slot_at: null,
  };
  expect(await callValue(database.sql, 'fire_schedule', firing)).toBeNull();
  const { rows } = await database.pool.query('select from leasehold.jobs');
  expect(rows).toHaveLength(0);
});

test('schedules are listed once each, in byte order of their names, for any page size', async () => {
  const names = ['B', 'a', 'b', 'é', '10', '9'];
  for (const name of names) await put({ name });
  const seen: string[] = [];
  let cursor: string | null = null;
  do {
    const page: { schedules: { name: string }[]; next_cursor: string | null } = await callValue(
      database.sql,
      'list_schedules',
      { limit: 2, after: cursor },
    );
    seen.push(...page.schedules.map(({ name }) => name));
    cursor = page.next_cursor;
  } while (cursor !== null);
  expect(seen).toEqual(['10', '9', 'B', 'a', 'b', 'é']);
});

describe('the database refuses invalid values that the caller did not check', () => {
  test.each([
    [{ name: '' }, 'invalid_request'],
    [{ queue: '..' }, 'invalid_request'],
    [{ type: ' x' }, 'invalid_request'],
    [{ missed_limit: 101 }, 'database_error'],
    [{ missed: 'never' as 'skip' }, 'database_error'],
    [{ overlap: 'queue' as 'skip' }, 'database_error'],
  ])('%j', async (bent, code) => {
    await expect(put(bent)).rejects.toMatchObject({ code });
    expect(await callValue(database.sql, 'get_schedule', { name: 'nightly' })).toBeNull();
  });
});
