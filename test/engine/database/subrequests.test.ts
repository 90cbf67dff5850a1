import { expect, test } from 'vitest';

import { withBreaker } from '../../../functions/platforms/cloudflare/breaker.ts';
import { underLease } from '../../../shared/database/call-sql.ts';
import { outlastOutages } from '../../../shared/leases/lease.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { fakeDriver, rowsAnswer, sqlErrorAnswer } from './support/fake-answers.ts';

test("in an outage, a task's statements share six attempts per lease, and all go on once one gets through", async () => {
  const sentAt: number[] = [];
  const driver = fakeDriver(async ({ number }) => {
    sentAt.push(time.now() - start);
    return number < 6 ? new Response('', { status: 503 }) : rowsAnswer();
  });
  const { time } = driver;
  const start = time.now();
  const sql = underLease(withBreaker(driver.sql, { clock: time, timer: time.timer }));
  const send = (): Promise<unknown> => sql.query('select 1', []).catch(send);
  await time.runUntil(Promise.all([0, 1000, 2000].map((ms) => time.timer.sleep(ms).then(send))));
  expect(sentAt.map((ms) => Math.floor(ms / 500) / 2)).toEqual([
    0, 0.5, 2.5, 5.5, 16.5, 27.5, 27.5, 27.5,
  ]);
});

test("a handler's own call shares those attempts, and sends none after its lease", async () => {
  const { sql, time, requests } = fakeDriver(async () => new Response('', { status: 503 }));
  const ports = { clock: time, timer: time.timer, log: new RecordingLog() };
  const until = time.now() + 30_000;
  const ofHandler = outlastOutages(ports, () => until, sql, withBreaker(sql, ports).breaker);
  await expect(time.runUntil(ofHandler.query('select 1', []))).rejects.toMatchObject({
    code: 'database_unavailable',
  });
  expect(requests).toHaveLength(6);
});

test("without subrequests, a handler's own call is not resent", async () => {
  const { sql, time, requests } = fakeDriver(() =>
    Promise.reject(new Error('Too many subrequests.')),
  );
  const ports = { clock: time, timer: time.timer, log: new RecordingLog() };
  const ofHandler = outlastOutages(ports, () => time.now() + 30_000, sql);
  await expect(time.runUntil(ofHandler.query('select 1', []))).rejects.toThrow(/subrequests/);
  expect(requests).toHaveLength(1);
});

test.each([5000, 30_000, 300_000])(
  "a handler's own call gives up within the %i ms that its lease had left, however often that is renewed",
  async (leftMs) => {
    const { sql, time } = fakeDriver(async () =>
      time.now() < startedAt + 2 * leftMs ? sqlErrorAnswer('57P03') : rowsAnswer(),
    );
    const startedAt = time.now();
    const ports = { clock: time, timer: time.timer, log: new RecordingLog() };
    const ofHandler = outlastOutages(ports, () => time.now() + leftMs, sql);
    await expect(time.runUntil(ofHandler.query('select 1', []))).rejects.toMatchObject({
      code: 'database_unavailable',
    });
    expect(time.now() - startedAt).toBeLessThan(1.5 * leftMs);
  },
);

test.each([-60_000, 100])(
  "a handler's own call outlasts an outage of four seconds, even if its lease has %i ms left",
  async (leftMs) => {
    const { sql, time } = fakeDriver(async () =>
      time.now() < startedAt + 4000 ? sqlErrorAnswer('57P03') : rowsAnswer(),
    );
    const startedAt = time.now();
    const ports = { clock: time, timer: time.timer, log: new RecordingLog() };
    const ofHandler = outlastOutages(ports, () => startedAt + leftMs, sql);
    await expect(time.runUntil(ofHandler.query('select 1', []))).resolves.toBeDefined();
  },
);

test('a lock conflict is no outage, and is retried at once', async () => {
  const { sql, time } = fakeDriver(async ({ number }) =>
    number < 4 ? sqlErrorAnswer('40P01') : rowsAnswer(),
  );
  const start = time.now();
  await time.runUntil(
    underLease(withBreaker(sql, { clock: time, timer: time.timer })).query('select 1', []),
  );
  expect(time.now() - start).toBeLessThan(100);
});

test('without subrequests, a statement is not retried, and the error names the limit', async () => {
  const { sql, time, requests } = fakeDriver(() =>
    Promise.reject(new Error('Too many subrequests.')),
  );
  await expect(time.runUntil(sql.query('select 1', []))).rejects.toThrow(/subrequests.*paid plan/);
  expect(requests).toHaveLength(1);
});
