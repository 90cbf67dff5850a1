/** After a deploy on Cloudflare, old and new code overlap. `deploys.release.test.ts` has the cases that take minutes. */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { expect, test } from 'vitest';

import { POLLING } from '../support/deploy.ts';
import {
  FIRST,
  FIXED,
  OF_FIRST,
  OF_SECOND,
  SECOND,
  SECOND_AGAIN,
  useBusyApp,
} from './deploys-suite.ts';

const start = useBusyApp();
const LONG = { timeout: 120_000 };

test('a deploy, its rollback and the next try each take over a busy timer', LONG, async () => {
  const app = await start();
  await app.add({ type: 'export', name: 'long' });
  const [long] = await app.observer.started('long@first');

  await app.host.deploy({ version: SECOND });
  await app.add({ type: 'fresh', name: 'later', ms: 0, delay: '1 s' });
  await app.add({ type: 'fresh', name: 'many', ms: 0, count: 20 });
  await app.add({ type: 'mail.fresh', name: 'shared', ms: 0, count: 20 });
  await app.expectStart('later@second');
  await app.expectStart('many@second', 20);
  await app.expectStart('shared@second', 20);
  // The old cron is gone at once, so that it adds no job that nobody would run.
  expect(await app.stored()).toEqual(OF_SECOND);

  // The old runner was never restarted. Its job ends, and it calls the timer, which must not take that for a rollback.
  await app.add({ type: 'export', name: 'other', ms: 0 });
  expect(long.state).toBe('running');
  long.release();
  await app.expectStart('other@second');
  expect(await app.changes()).toEqual({ queue: [20], limit: [2] });

  await app.host.deploy({ version: FIRST });
  await expect.poll(app.stored, POLLING).toEqual(OF_FIRST);
  await app.host.deploy({ version: SECOND });
  await app.add({ type: 'fresh', name: 'again', ms: 0, delay: '1 s' });
  await app.expectStart('again@second');
  // A worker may pass its slot to that job before the timer has restarted: if the code that we
  // rolled back has just called the timer, its next look for a deploy is up to five seconds away.
  await expect.poll(app.timers, { timeout: 30_000 }).toHaveLength(4);
  await app.stopTraffic();
  await app.finish();
  expect(await app.timers()).toEqual([FIRST, SECOND, FIRST, SECOND]);
  expect(await app.changes()).toEqual({ queue: [20, 50, 20], limit: [2, 10, 2] });
  // Old code that claims a job of a new type in a shared queue releases it. No attempt was cut off.
  const cut =
    "select outcome from leasehold.attempts where outcome not in ('succeeded', 'released')";
  expect(await app.select(cut)).toEqual([]);
});

test('a chain of workers that pass their slot on moves to the new code', LONG, async () => {
  const app = await start();
  await app.stopTraffic();
  await app.add({ type: 'mail.old', name: 'chain', ms: 100, count: 600, orderingKey: 'one' });
  await app.observer.started('chain@first', 10);
  await app.host.deploy({ version: FIXED });
  await app.expectStart('chain@fixed');
  expect(app.observer.peak('chain')).toBe(1);
});

test('a fix reaches the jobs of busy runners, with no restart and no error', LONG, async () => {
  const app = await start();
  await app.add({ type: 'export', name: 'long' });
  const [long] = await app.observer.started('long@first');
  await app.host.deploy({ version: FIXED });
  // Without turns, a few runners would be new by chance, but never so many in a row.
  const last = () =>
    new Set(
      app.observer
        .runs('beat')
        .slice(-100)
        .map(({ name }) => name),
    );
  await expect.poll(last, { timeout: 30_000 }).toEqual(new Set(['beat@fixed']));
  expect(long.state).toBe('running');
  await app.stopTraffic();
  await app.finish();
  expect(await app.timers()).toEqual([FIRST]);
  expect(app.problems()).toEqual([]);
});

test(
  'after `leasehold wake`, the new listener of an idle Worker hears each event',
  LONG,
  async () => {
    const app = await start();
    await app.stopTraffic();
    await app.finish();
    const url = app.host.url;
    const done = execFile(
      process.execPath,
      ['infra/cli/main.ts', 'wake', '--', process.execPath, '-e', 'console.log("deployed")'],
      { env: { LEASEHOLD_URL: `${url}/leasehold` } },
    );
    // The new code goes live only after the deploy command has ended.
    await once(done.stdout, 'data');
    await app.host.deploy({ version: SECOND });
    expect(await once(done, 'exit')).toEqual([0, null]);
    const listeners = () => app.select('select job_type from leasehold.listeners');
    await expect.poll(listeners, { timeout: 30_000 }).toEqual(['fresh']);
    await app.select(`select leasehold.publish_event(leasehold.new_job_id(), 'placed', '{"name": "heard", "ms": 0}')
    from generate_series(1, 10)`);
    // A rollback lacks the type, so the events wait for the next deploy.
    await app.host.deploy({ version: FIRST });
    await app.add({ type: 'beat', name: 'last', ms: 0, delay: '500 ms' });
    await expect.poll(app.stored, POLLING).toEqual(OF_FIRST);
    // Otherwise the new code could run this job, and find the events without a wake-up.
    await app.expectStart('last@first');
    await app.host.deploy({ version: SECOND_AGAIN });
    await fetch(`${url}/leasehold/v1/health`);
    await app.expectStart('heard@second', 10);
    await app.finish();
    expect(app.observer.runs('heard')).toHaveLength(10);
  },
);
