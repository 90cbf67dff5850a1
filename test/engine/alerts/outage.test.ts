/** When failed statements become an alert. `outage.slow.test.ts` has the real faults. */
import pg from 'pg';
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { OnAlert } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { webRandom, webTimer } from '../../../shared/lib/web-ports.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'shared' });
const mail = defineJob({ type: 'mail' });
beforeEach(() => void vi.spyOn(webRandom, 'next').mockReturnValue(0));

function createProducer(onAlert?: OnAlert, database = db.pool) {
  const logger = new RecordingLog();
  const jobs = leasehold({
    jobs: [mail],
    database,
    logger,
    access: () => ({ name: 'ada', scopes: 'everything' }),
    ...(onAlert && { onAlert }),
  });
  /** One enqueue per character: `.` succeeds, and `x` fails with the SQLSTATE. */
  const play = async (outcomes: string, seconds: number, code = '57P03') => {
    for (const outcome of outcomes) {
      await advanceClock(db.pool, seconds * 1000);
      const error = Object.assign(new Error('No.'), { code, severity: 'FATAL' });
      const failing = outcome === 'x' && vi.spyOn(db.pool, 'connect').mockRejectedValue(error);
      const added = await jobs.enqueue(mail).catch(() => undefined);
      if (failing) failing.mockRestore();
      expect(added ? '.' : 'x').toBe(outcome);
    }
  };
  return { jobs, play, logger };
}

/** Returns a function that fires the oldest timer of this length, once there is one. */
function holdTimers(heldMs: number) {
  const after = webTimer.after.bind(webTimer);
  const held = new Set<() => void>();
  const spy = vi.spyOn(webTimer, 'after').mockImplementation((ms, fire) => {
    if (ms !== heldMs) return after(ms, fire);
    held.add(fire);
    return () => void held.delete(fire);
  });
  onTestFinished(() => spy.mockRestore());
  return async () => {
    const fire = await vi.waitUntil(() => [...held][0]);
    held.delete(fire);
    fire();
  };
}

test.for([
  ['a blip', 'xxxxxxxx.', 5, '57P03', ''],
  ['blips between successes', 'xx.xx.xx.', 31, '57P03', ''],
  ['a blip every half minute', 'xx...xx...xx...xx.', 6, '57P03', ''],
  ['a database that is mostly down', 'xxxxxxx..xxxxxxx', 6, '57P03', 'firing'],
  ['blips that are hours apart', 'xxxx', 7200, '57P03', ''],
  ['a pooler that refuses logins', 'xxx', 31, 'XX000', 'firing'],
  ['a refused login with the code of bad input', 'xxx', 31, '22023', 'firing'],
  ['a wrong password', 'xxx', 31, '28P01', 'firing'],
  ['a full disk on which some rows fit', 'x.x.x.', 31, '53100', 'firing'],
  ['an outage that flaps', 'xxx..x..x.....', 31, '57P03', 'firing,resolved'],
  ['an outage of half an hour', 'xxxxxxx', 301, '57P03', 'firing,firing'],
] as const)('the alerts for %s', async ([, outcomes, seconds, code, expected]) => {
  const told: string[] = [];
  await createProducer(({ status }) => told.push(status)).play(outcomes, seconds, code);
  expect(told.join()).toBe(expected);
});

test('a reminder has a new id, so that a receiver does not drop it as a duplicate', async () => {
  const ids = new Set<string>();
  await createProducer(({ id }) => ids.add(id)).play('xxxxxxx', 301);
  expect(ids.size).toBe(2);
});

test('a pool that the app has closed is not an outage', async () => {
  const onAlert = vi.fn<OnAlert>();
  const pool = new pg.Pool({ connectionString: db.pgUrl });
  const { play } = createProducer(onAlert, pool);
  await pool.end();
  await play('xxx', 31);
  expect(onAlert).not.toHaveBeenCalled();
});

test('blips do not add up in a process that is idle between them', async () => {
  const told: string[] = [];
  const { play } = createProducer(({ status }) => told.push(status));
  for (let blips = 0; blips < 3; blips += 1) {
    await play('xxx.', 2);
    await advanceClock(db.pool, '45 s');
  }
  expect(told).toEqual([]);
});

test('after an outage, workers have a minute before they count as missing', async () => {
  const told: string[] = [];
  const { jobs, play } = createProducer(({ status, kind }) => told.push(`${status} ${kind}`));
  await play('.xxxxxx', 31);
  await advanceClock(db.pool, '1 s');
  await jobs.runDue();
  expect(await db.select('select kind from leasehold.alerts')).toEqual([]);
  await advanceClock(db.pool, '61 s');
  await jobs.runDue();
  await jobs.runDue();
  expect(told).toEqual(['firing database', 'firing no_worker']);
});

test.for(['throws', 'hangs'])(
  'an onAlert that %s gets the same alert a minute later',
  async (how) => {
    const timeOut = holdTimers(10_000);
    const ids: string[] = [];
    const { play, logger } = createProducer(({ id }) => {
      if (ids.push(id) > 1) return undefined;
      if (how === 'throws') throw new Error('The pager is down.');
      return new Promise(() => void timeOut());
    });
    await play('xxxx', 31);
    expect(ids).toHaveLength(1);
    expect(logger.events).toContain('maintenance_failed');
    await play('xxx', 31);
    expect(ids).toEqual([ids[0], ids[0]]);
    expect(logger.lines.filter(({ event }) => event === 'maintenance_failed')).toMatchObject([
      { fields: { part: 'alerts' } },
    ]);
  },
);

test("a statement that hangs in the app's transaction raises the alert", async () => {
  const timeOut = holdTimers(31_000);
  const told: string[] = [];
  const { jobs } = createProducer(({ message }) => told.push(message));
  void jobs.enqueue(mail, undefined, {
    tx: () => new Promise(() => undefined),
  });
  for (let hangs = 0; hangs < 3; hangs += 1) {
    await advanceClock(db.pool, '31 s');
    await timeOut();
    await vi.dynamicImportSettled();
  }
  await expect.poll(() => told).toEqual([expect.stringContaining('did not respond')]);
});

test('the monitor of a process fails while only its enqueues do, also without onAlert', async () => {
  const { jobs, play } = createProducer();
  const getStatus = async () =>
    (await jobs.fetch(new Request('https://app.test/leasehold/v1/ready?check=work'))).status;
  await play('xxx', 31);
  expect(await getStatus()).toBe(503);
  await play('.', 1);
  expect(await getStatus()).toBe(200);
});
