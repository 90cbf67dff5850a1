/** Covers leasehold.endpoint_queues, leasehold.endpoint_failure and leasehold.endpoint_problems. */
// @module-tag slow
import { expect, test } from 'vitest';

import { PermanentError } from '../../../functions/package/index.ts';
import { readProblems } from '../../../shared/health/problems.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createWebhookApp } from './support/webhook-app.ts';

const db = await useDatabase({ clock: 'shared' });
const [MINUTE_MS, DAY_MS] = [60_000, 86_400_000];
const name = (prefix: string, length: number) => Array.from({ length }, (_, at) => prefix + at);

test(
  'endpoints that are down for a day, gone or deleted raise no alert, and lose nothing',
  { tags: 'slow' },
  async () => {
    const { jobs, send, register, runUntil, alerts, errors, log } = await createWebhookApp(db);
    const [healthy, down, gone] = [name('up', 12), name('down', 6), name('gone', 3)];
    for (const id of healthy) register(id, '/200');
    for (const id of down) register(id, '/503');
    for (const id of gone) register(id, '/410');
    await send(...healthy);
    await advanceClock(db.pool, '1 s');
    await send(...down, ...gone, 'deleted');
    // From here on, only failing retries run.
    await runUntil(DAY_MS);
    for (const id of down) register(id, '/200');
    await runUntil(DAY_MS / 4);
    expect(await jobs.count({ type: 'webhook.deliver' })).toMatchObject({ succeeded: 18, dead: 4 });
    expect([alerts, errors, log.lines.filter(({ level }) => level === 'error')]).toEqual([
      [],
      [],
      [],
    ]);
  },
);

test('the growing backlog of one endpoint is no problem', async () => {
  const app = await createWebhookApp(db, { definition: { orderingKey: () => 'all' } });
  await app.send(app.register('up', '/200'));
  app.register('a', '/503');
  for (let minutes = 0; minutes < 8; minutes += 1) {
    await app.send(...Array.from({ length: 10 }, () => 'a'));
    await advanceClock(db.pool, '1 min');
  }
  await app.jobs.runDue();
  expect([app.alerts, (await readProblems(db.sql)).problems]).toEqual([[], []]);
});

test('an outage of all endpoints is critical, until a webhook gets through', async () => {
  const { send, register, runUntil, alerts } = await createWebhookApp(db);
  const all = name('ep', 6);
  await send(...all.map((id) => register(id, '/200')));
  await advanceClock(db.pool, '1 hour');
  await send(...all.map((id) => register(id, '/502')));
  await runUntil(5 * MINUTE_MS);
  expect(alerts).toMatchObject([
    { kind: 'failing', severity: 'critical', message: expect.stringContaining('6 of 6 endpoints') },
  ]);
  expect((await readProblems(db.sql)).problems).toMatchObject([{ error_code: 'http_502' }]);
  await send(register('ep0', '/200'));
  expect((await readProblems(db.sql)).problems).toEqual([]);
});

test.for([
  { count: 1, path: '/502' },
  { count: 4, path: '/502' },
  { count: 3, path: undefined },
])('it is a warning if all $count endpoints fail with $path', async ({ count, path }) => {
  const { send, register, runUntil, alerts } = await createWebhookApp(db);
  await send(...name('ep', count).map((id) => (path ? register(id, path) : id)));
  await runUntil(15 * MINUTE_MS);
  expect(alerts).toMatchObject([{ kind: 'failing', severity: 'warning' }]);
});

test('three failing endpoints of four are no outage', async () => {
  const { send, register, runUntil, alerts } = await createWebhookApp(db);
  await send(register('up', '/200'));
  await advanceClock(db.pool, '1 s');
  await send(...name('ep', 3).map((id) => register(id, '/502')));
  await runUntil(10 * MINUTE_MS);
  expect(alerts).toEqual([]);
});

test("an error in `endpoint` is the app's own", async () => {
  const endpoint = (id: string) => {
    if (id === 'deleted') return undefined;
    throw id === 'hopeless' ? new PermanentError('No.', { code: 'own' }) : new Error('No table.');
  };
  const { send, runUntil, alerts, errors } = await createWebhookApp(db, { options: { endpoint } });
  await send('a', 'b', 'c', 'hopeless', 'deleted');
  expect(errors).toHaveLength(4);
  await runUntil(10 * MINUTE_MS);
  expect(new Set(alerts.map(({ kind }) => kind))).toEqual(new Set(['dead', 'failing']));
  expect((await readProblems(db.sql)).problems).toMatchObject([
    { kind: 'failing', count: 3 },
    { kind: 'dead', count: 1, error_code: 'own' },
  ]);
});
