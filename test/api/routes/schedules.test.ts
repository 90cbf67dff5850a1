import { describe, expect, test } from 'vitest';

import { tick } from '../../../shared/dispatch/dispatcher.ts';
import type { Clock } from '../../../shared/lib/ports.ts';
import { readClock } from '../../support/clock.ts';
import { useApp } from '../../support/app.ts';
import type { Answer, CallOptions } from '../../support/app.ts';

const app = await useApp();

const NIGHTLY = {
  cron: '30 2 * * *',
  time_zone: 'Europe/Oslo',
  queue: 'reports',
  type: 'report.nightly',
  payload: { day: 'yesterday' },
};

async function put(name: string, body: unknown, options: CallOptions = {}): Promise<Answer> {
  return await app.call('PUT', `/v1/schedules/${encodeURIComponent(name)}`, { body, ...options });
}

describe('PUT /v1/schedules/{name}', () => {
  test('creates a schedule with defaults, and shows its next five times', async () => {
    // Unlike 02:30, this time also exists on the day when summer time begins.
    const schedule = { ...NIGHTLY, cron: '30 4 * * *' };
    const { status, body } = await put('nightly', schedule);
    expect(status).toBe(200);
    expect(body).toMatchObject({
      name: 'nightly',
      ...schedule,
      priority: null,
      max_attempts: null,
      missed: 'latest',
      missed_limit: 10,
      overlap: 'allow',
      paused: false,
      last_job_id: null,
      created_by: 'route-tests',
    });
    const slots = body['next_slots'] as string[];
    expect(slots).toHaveLength(5);
    expect(slots[0]).toBe(body['next_slot_at']);
    expect(slots.every((slot) => /T0[23]:30:00\.000Z$/.test(slot))).toBe(true);
  });

  test("does not replace another job type's schedule", async () => {
    await put('nightly', NIGHTLY);
    expect(await put('nightly', { ...NIGHTLY, type: 'other' })).toMatchObject({
      status: 400,
      body: { problems: [{ path: 'name' }] },
    });
    expect((await app.call('GET', '/v1/schedules/nightly')).body).toMatchObject(NIGHTLY);
  });

  test('replaces the schedule with exactly the given settings', async () => {
    await put('nightly', { ...NIGHTLY, missed: 'all', missed_limit: 3, overlap: 'skip' });
    const { body } = await put('nightly', { ...NIGHTLY, cron: '@hourly', priority: 'low' });
    expect(body).toMatchObject({
      cron: '@hourly',
      priority: 'low',
      missed: 'latest',
      missed_limit: 10,
      overlap: 'allow',
    });
    expect(body['next_slots']).toContainEqual(expect.stringMatching(/:00:00\.000Z$/));
  });

  test.each(['a/b', 'é ünï', '日本', "x'; drop table jobs"])(
    'accepts the name %j',
    async (name) => {
      expect((await put(name, NIGHTLY)).body['name']).toBe(name);
      expect((await app.call('GET', `/v1/schedules/${encodeURIComponent(name)}`)).status).toBe(200);
    },
  );

  test.each([
    ['cron', { cron: '0 0 30 2 *' }, 'must match at least one date'],
    ['cron', { cron: '0 0 31 4 *' }, 'must match at least one date'],
    ['cron', { cron: '60 * * * *' }, 'has an invalid minute: it accepts 0 to 59'],
    ['cron', { cron: '* * * * * *' }, 'must have five fields'],
    ['cron', { cron: '@reboot' }, 'cannot be "@reboot"'],
    ['cron', { cron: 5 }, 'must have five fields'],
    ['cron', { cron: undefined }, 'is required'],
    ['time_zone', { time_zone: 'EST5' }, 'must be the IANA name of a time zone'],
    ['time_zone', { time_zone: 'Mars/Base' }, 'must be the IANA name of a time zone'],
    ['time_zone', { time_zone: undefined }, 'is required'],
    ['queue', { queue: '..' }, 'must be 1 to 128 characters'],
    ['type', { type: '' }, 'must be 1 to 128 characters'],
    ['payload', { payload: undefined }, 'is required'],
    ['payload', { payload: 'x'.repeat(1024 * 1024) }, 'must be at most'],
    ['priority', { priority: 'soon' }, 'must be one of'],
    ['max_attempts', { max_attempts: 101 }, 'must be an integer from 1 to 100'],
    ['missed', { missed: 'none' }, 'must be one of "skip", "latest", "all"'],
    ['missed_limit', { missed_limit: 0 }, 'must be an integer from 1 to 100'],
    ['missed_limit', { missed_limit: 101 }, 'must be an integer from 1 to 100'],
    ['overlap', { overlap: 'queue' }, 'must be one of "allow", "skip"'],
    ['timezone', { timezone: 'UTC' }, 'is not a known field'],
  ])('an invalid %s is 400 with its rule: %j', async (path, change, rule) => {
    const { status, body } = await put('nightly', { ...NIGHTLY, ...change });
    expect([status, body['code']]).toEqual([400, 'invalid_request']);
    expect(body['problems']).toEqual([{ path, message: expect.stringContaining(rule) as string }]);
    expect((await app.call('GET', '/v1/schedules/nightly')).status).toBe(404);
  });

  test('29 February is accepted, and runs in leap years', async () => {
    const { status, body } = await put('leap', {
      ...NIGHTLY,
      cron: '0 0 29 2 *',
      time_zone: 'UTC',
    });
    expect(status).toBe(200);
    const years = (body['next_slots'] as string[]).map((slot) => Number(slot.slice(0, 4)));
    expect(years.map((year) => year % 4)).toEqual([0, 0, 0, 0, 0]);
  });

  test.each(['%20x', '%0A', 'x'.repeat(129)])('refuses the name %s', async (name) => {
    const { status, body } = await app.call('PUT', `/v1/schedules/${name}`, { body: NIGHTLY });
    expect(status).toBe(400);
    expect(body['problems']).toMatchObject([{ path: 'name' }]);
  });
});

describe('PATCH /v1/schedules/{name}', () => {
  const edit = async (body: unknown, name = 'nightly'): Promise<Answer> =>
    await app.call('PATCH', `/v1/schedules/${name}`, { body });

  test('changes the given fields and keeps the rest', async () => {
    const options = {
      missed: 'all',
      tags: ['night'],
      headers: { tenant: 'acme' },
      max_attempts: 2,
    };
    const { body: before } = await put('nightly', { ...NIGHTLY, ...options });
    const { status, body } = await edit({ cron: '0 4 * * *', max_attempts: null, missed: null });
    expect(status).toBe(200);
    const changed = ['updated_at', 'next_slot_at', 'next_slots', 'decided_until'];
    const rest = Object.entries(before).filter(([field]) => !changed.includes(field));
    expect(body).toMatchObject({
      ...Object.fromEntries(rest),
      cron: '0 4 * * *',
      max_attempts: null,
      missed: 'latest',
    });
    expect(body['next_slot_at']).toBe((body['next_slots'] as string[])[0]);
  });

  test('refuses a missing schedule, an empty change and a wrong field', async () => {
    expect((await edit({ priority: 'low' })).status).toBe(404);
    await put('nightly', NIGHTLY);
    expect((await edit({})).status).toBe(400);
    expect((await edit({ cron: '61 * * * *' })).body['problems']).toMatchObject([{ path: 'cron' }]);
    expect((await edit({ queue: null })).body['problems']).toMatchObject([{ path: 'queue' }]);
  });

  test('a token for certain queues cannot move a schedule to another one', async () => {
    await put('mine', { ...NIGHTLY, queue: 'mine' });
    const call = { body: { queue: 'reports' }, queues: ['mine'] };
    expect((await app.call('PATCH', '/v1/schedules/mine', call)).status).toBe(403);
  });
});

test('a schedule with an unknown time zone can be resumed and corrected', async () => {
  await put('nightly', NIGHTLY);
  await app.call('POST', '/v1/schedules/nightly/pause');
  await app.database.pool.query("update leasehold.schedules set time_zone = 'Mars/Base'");
  const resumed = await app.call('POST', '/v1/schedules/nightly/resume');
  expect([resumed.status, resumed.body['paused']]).toEqual([200, false]);
  const refused = await app.call('PATCH', '/v1/schedules/nightly', { body: { priority: 'low' } });
  expect([refused.status, refused.body['problems']]).toMatchObject([400, [{ path: 'time_zone' }]]);
  const mended = await app.call('PATCH', '/v1/schedules/nightly', { body: { time_zone: 'UTC' } });
  expect([mended.status, mended.body['time_zone']]).toEqual([200, 'UTC']);
});

test('a misspelt name is refused, with a suggestion that the token may see', async () => {
  await put('nightly', NIGHTLY);
  await put('mine', { ...NIGHTLY, queue: 'mine' });
  const ask = async (queues?: string[]): Promise<unknown> =>
    (await app.call('POST', '/v1/schedules/nihgtly/pause', queues === undefined ? {} : { queues }))
      .body['detail'];
  expect(await ask()).toBe('There is no schedule "nihgtly". Did you mean "nightly"?');
  expect(await ask(['mine'])).toBe('There is no schedule "nihgtly".');
});

describe('schedules use the clock of the database', () => {
  test.each([
    ['minutes ahead', 200_000],
    ['an hour ahead', 3_600_000],
    ['minutes behind', -200_000],
  ])('a function with a clock %s misses no run', async (_, skew) => {
    const clock: Clock = { now: () => Date.now() + skew };
    const request = await app.request('PUT', '/v1/schedules/minutely', {
      body: { ...NIGHTLY, cron: '* * * * *' },
    });
    const { body } = await app.callApp({ deps: app.deps({ clock }) }, request);
    const decided = Date.parse(String(body['decided_until']));
    expect(Date.parse(String(body['next_slot_at']))).toBeLessThanOrEqual(decided + 60_000);
  });
});

describe('the other routes', () => {
  test('list schedules by name, in pages', async () => {
    for (const name of ['c', 'a', 'b']) await put(name, NIGHTLY);
    const first = await app.call('GET', '/v1/schedules?limit=2');
    expect(namesOf(first)).toEqual(['a', 'b']);
    expect(first.body['next_cursor']).toBe('b');
    // The list leaves out payloads, because 200 large ones would be too much for one answer.
    expect((first.body['schedules'] as object[])[0]).not.toHaveProperty('payload');
    const second = await app.call('GET', '/v1/schedules?limit=2&cursor=b');
    expect(namesOf(second)).toEqual(['c']);
    expect(second.body['next_cursor']).toBeNull();
    expect((await app.call('GET', '/v1/schedules?limit=0')).status).toBe(400);
    expect((await app.call('GET', '/v1/schedules?page=2')).status).toBe(400);
  });

  test('pause and resume', async () => {
    await put('nightly', NIGHTLY);
    const paused = await app.call('POST', '/v1/schedules/nightly/pause');
    expect(paused.body).toMatchObject({ paused: true, next_slot_at: null, next_slots: [] });
    const resumed = await app.call('POST', '/v1/schedules/nightly/resume');
    expect(resumed.body['paused']).toBe(false);
    expect(resumed.body['next_slots']).toHaveLength(5);
    expect(resumed.body['next_slot_at']).toBe((resumed.body['next_slots'] as string[])[0]);
  });

  test('delete', async () => {
    await put('nightly', NIGHTLY);
    expect((await app.call('DELETE', '/v1/schedules/nightly')).status).toBe(204);
    expect((await app.call('DELETE', '/v1/schedules/nightly')).status).toBe(404);
  });

  test.each([
    ['GET', ''],
    ['DELETE', ''],
    ['POST', '/pause'],
    ['POST', '/resume'],
  ])('%s %s of an unknown schedule is 404', async (method, path) => {
    const { status, body } = await app.call(method, `/v1/schedules/nothing${path}`);
    expect([status, body['code']]).toEqual([404, 'not_found']);
  });

  test('a schedule with an unknown time zone can still be read', async () => {
    await put('nightly', NIGHTLY);
    await app.database.pool.query("update leasehold.schedules set time_zone = 'Mars/Base'");
    const { status, body } = await app.call('GET', '/v1/schedules/nightly');
    expect([status, body['time_zone'], body['next_slots']]).toEqual([200, 'Mars/Base', []]);
  });
});

describe('access to schedules', () => {
  test.each([
    ['GET', '', 'enqueue work human'],
    ['PUT', '/nightly', 'enqueue work read'],
    ['DELETE', '/nightly', 'enqueue work read'],
    ['POST', '/nightly/pause', 'enqueue work read'],
    ['POST', '/nightly/resume', 'enqueue work read'],
  ])('%s %s is refused with %s', async (method, path, scope) => {
    await put('nightly', NIGHTLY);
    const body = method === 'PUT' ? { ...NIGHTLY, cron: '@daily' } : undefined;
    const { status } = await app.call(method, `/v1/schedules${path}`, { scope, body });
    expect(status).toBe(403);
    expect((await app.call('GET', '/v1/schedules/nightly')).body['cron']).toBe(NIGHTLY.cron);
  });

  test('a token for certain queues reads and changes only schedules of those queues', async () => {
    await put('nightly', NIGHTLY);
    await put('mine', { ...NIGHTLY, queue: 'mine' });
    const queues = ['mine'];
    expect(namesOf(await app.call('GET', '/v1/schedules', { queues }))).toEqual(['mine']);
    for (const [method, path] of [
      ['GET', ''],
      ['DELETE', ''],
      ['POST', '/pause'],
      ['POST', '/resume'],
    ] as const) {
      const { status } = await app.call(method, `/v1/schedules/nightly${path}`, { queues });
      expect(status).toBe(404);
    }
    expect((await put('new', NIGHTLY, { queues })).status).toBe(403);
    expect((await put('nightly', { ...NIGHTLY, queue: 'mine' }, { queues })).status).toBe(403);
    expect((await put('mine', { ...NIGHTLY, queue: 'mine' }, { queues })).status).toBe(200);
    expect((await app.call('GET', '/v1/schedules/nightly')).body['queue']).toBe('reports');
  });
});

describe('a monitor can see that the tick has stopped', () => {
  test('/v1/ready says when the last pass was completed', async () => {
    expect((await app.call('GET', '/v1/ready')).body['last_tick_at']).toBeNull();
    const before = await readClock(app.database.pool);
    await tick(app.deps());
    await app.backgroundDone();
    const { body } = await app.call('GET', '/v1/ready');
    const at = Date.parse(String(body['last_tick_at']));
    expect(at).toBeGreaterThanOrEqual(before);
    expect(at).toBeLessThanOrEqual(await readClock(app.database.pool));
  });
});

function namesOf({ body }: Answer): string[] {
  return (body['schedules'] as { name: string }[]).map(({ name }) => name);
}
