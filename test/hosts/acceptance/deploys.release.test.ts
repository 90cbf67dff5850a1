/** The cases of `deploys.test.ts` that need two Workers, or that take minutes. */
import { expect, test } from 'vitest';

import { POLLING } from '../support/deploy.ts';
import { FIRST, OF_SECOND, SECOND, useBusyApp } from './deploys-suite.ts';

const start = useBusyApp();
const LONG = { timeout: 600_000 };

test.for([
  { order: 'after', isWorkerFirst: true },
  { order: 'before', isWorkerFirst: false },
])(
  'a Worker without requests runs a new type, if its producer was deployed $order it',
  LONG,
  async ({ isWorkerFirst }) => {
    const app = await start({ isSplit: true });
    await (isWorkerFirst ? app.worker : app.host).deploy({ version: SECOND });
    // Let the producer's receivers start with whatever is deployed now.
    await app.observer.started('beat', app.observer.runs('beat').length + 40);
    await (isWorkerFirst ? app.host : app.worker).deploy({ version: SECOND });
    await app.add({ type: 'fresh', name: 'now', ms: 0 });
    await app.add({ type: 'mail.fresh', name: 'later', ms: 0, delay: '1 s' });
    await Promise.all([app.expectStart('now@second'), app.expectStart('later@second')]);
    await expect.poll(app.stored, POLLING).toEqual(OF_SECOND);
    expect(await app.timers()).toEqual([FIRST, SECOND]);
    expect(await app.changes()).toEqual({ queue: [20], limit: [2] });
  },
);

test(
  'the timer waits for a deploy that reaches it late, with no further request',
  LONG,
  async () => {
    const app = await start();
    await app.host.deploy({ version: SECOND, objects: FIRST });
    await app.stopTraffic();
    await app.add({ type: 'fresh', name: 'later', ms: 0, delay: '1 s' });
    const looks = async () =>
      (await app.host.objectStarts()).filter(({ name }) => name.startsWith('new-'));
    await expect.poll(looks, POLLING).toHaveLength(2);
    await app.host.deploy({ version: SECOND });
    await app.expectStart('later@second');
    expect(await app.timers()).toEqual([FIRST, SECOND]);
  },
);

test("a viewer's feed keeps its old code, and shows the jobs of a new type", LONG, async () => {
  const app = await start();
  const { body } = await app.api.send('GET', '/v1/events/stream');
  await app.host.deploy({ version: SECOND });
  await app.add({ type: 'fresh', name: 'later', ms: 0, delay: '1 s' });
  let text = '';
  for await (const part of body?.pipeThrough(new TextDecoderStream()) ?? [])
    if (/^(?=.*"fresh")(?=.*"succeeded")/m.test((text += part))) break;
  expect(text).toContain('"fresh"');
  const feeds = (await app.host.objectStarts()).filter(({ name }) => name.startsWith('feed'));
  expect(feeds.map(({ version }) => version)).toEqual([FIRST]);
});

test.for([
  { kept: 'old', timer: FIRST, starts: [FIRST, FIRST] },
  { kept: 'new', timer: SECOND, starts: [FIRST, SECOND, SECOND] },
])(
  'in a gradual deployment that gives the timer the $kept code, restarts end and the new limits stay',
  LONG,
  async ({ timer, starts }) => {
    const app = await start();
    await app.host.deploy({ version: SECOND, beside: FIRST, timer });
    await expect.poll(app.stored, { timeout: 90_000 }).toMatchObject({ queue: 20, limit: 2 });
    // A version counts as stopped three minutes after its last report. These beats take longer than that.
    await app.observer.started('beat', app.observer.runs('beat').length + 4000);
    expect(await app.timers()).toEqual(starts);
    expect(await app.changes()).toEqual({ queue: [20], limit: [2] });
    await app.stopTraffic();
    await app.finish();
  },
);

test(
  'while a gradual deployment keeps the old timer, jobs of a new type wait even without a delay',
  LONG,
  async () => {
    const app = await start();
    // A job of the new version that passes its slot on would start them too.
    await app.stopTraffic();
    await app.finish();
    await app.host.deploy({ version: SECOND, timer: FIRST });
    await app.add({ type: 'fresh', name: 'now', ms: 0, count: 20 });
    // Their request starts five workers. Meanwhile the timer goes on starting the jobs that it knows.
    await app.expectStart('now@second', 5);
    await app.add({ type: 'mail.old', name: 'known', ms: 0, delay: '5 s' });
    await app.expectStart('known');
    expect(app.observer.runs('now')).toHaveLength(5);
  },
);
