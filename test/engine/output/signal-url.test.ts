// @module-tag slow
import pg from 'pg';
import { expect, onTestFinished, test, vi } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { createGates, startApp } from '../../support/node-app.ts';

type Script = (ctx: JobContext, urls: string[]) => Promise<unknown>;
const runs: { script: Script; urls: string[] }[] = [];
const scripted = defineJob({
  type: 'scripted',
  schema: unchecked<number>(),
  maxAttempts: 1,
  run: ({ payload }, ctx) => runs[payload]?.script(ctx, runs[payload].urls),
});
const { jobs, url, log, select } = await startApp([scripted]);
const gates = createGates();

async function run(script: Script, count = 1) {
  const urls: string[] = [];
  const job = await jobs.enqueue(scripted, runs.push({ script, urls }) - 1);
  await expect.poll(() => urls.length).toBeGreaterThanOrEqual(count);
  return { job, urls, first: urls[0] ?? '' };
}
const approve: Script = async (ctx, urls) => {
  await ctx.step('mail', async () => void urls.push(await ctx.signalUrl('approved')));
  return await ctx.waitFor('approved');
};
const post = async (address = '', init: RequestInit = {}) =>
  ((await (await fetch(address, { method: 'POST', ...init })).json()) as { outcome?: string })
    .outcome;
const countSignals = async (id: string) =>
  (await select('select 1 from leasehold.signals where job_id = $1', id)).length;

test('a GET or a HEAD changes nothing, and the button answers the wait', async () => {
  const { job, first } = await run(approve);
  await fetch(first, { method: 'HEAD' });
  const page = await fetch(first);
  expect(page.headers.get('referrer-policy')).toBe('no-referrer');
  expect(await page.text()).toContain('<form method="post">');
  expect(await countSignals(job.id)).toBe(0);

  const click = async () =>
    await (await fetch(first, { method: 'POST', headers: { accept: 'text/html' } })).text();
  expect(await click()).toContain('Your answer was saved.');
  expect(await jobs.result(job)).toMatchObject({
    signal: 'approved',
    payload: null,
    by: 'signal URL',
  });
  expect(await click()).toContain('already been answered');
  expect(JSON.stringify(log)).not.toContain(/[\da-f]{40}/.exec(first)?.[0]);
});

test.concurrent.for([
  ['application/json', '{"paid":true}', { paid: true }],
  ['application/x-www-form-urlencoded', 'status=sent&to=%2B47', { status: 'sent', to: '+47' }],
  [
    'application/json',
    '{"id":12345678901234567890,"n":1.5,"s":"\\"1e999"}',
    { id: '12345678901234567890', n: 1.5, s: '"1e999' },
  ],
  ['application/json', '\ufeff{"paid":true}', { paid: true }],
  ['application/json', '{"a":1,"a":2}', '{"a":1,"a":2}'],
  ['application/json', '{"a":"\\u0000"}', '{"a":"\\u0000"}'],
  ['application/json', '{', '{'],
  ['application/x-www-form-urlencoded', 'a=%00', { a: '\ufffd' }],
  ['text/plain', 'a\0b', 'a\ufffdb'],
  ['text/xml', '<ok/>', '<ok/>'],
] as const)(
  'the body of a callback is the payload: %s',
  async ([type, body, payload], { expect }) => {
    const urls: string[] = [];
    const job = await jobs.enqueue(scripted, runs.push({ script: approve, urls }) - 1);
    await expect.poll(() => urls).toHaveLength(1);
    expect(await post(urls[0], { body, headers: { 'content-type': type } })).toBe('accepted');
    expect(await jobs.result(job)).toMatchObject({ payload });
  },
);

test('of many answers to one wait only the first counts, also before the wait has begun', async () => {
  const { job, urls } = await run(async (ctx, urls) => {
    for (const signal of ['yes', 'no']) urls.push(await ctx.signalUrl('reply', { signal }));
    await gates.wait('answered');
    const other = await ctx.waitFor('other', { signals: ['yes', 'no'], timeout: '0 s' });
    return [other, (await ctx.waitFor('reply', { signals: ['yes', 'no'] }))?.signal];
  }, 2);
  const outcomes = await Promise.all(Array.from({ length: 20 }, (_, at) => post(urls[at % 2])));
  expect(outcomes.filter((outcome) => outcome === 'accepted')).toHaveLength(1);
  expect(await countSignals(job.id)).toBe(1);
  gates.open('answered');
  expect(await jobs.result(job)).toEqual([
    null,
    outcomes.indexOf('accepted') % 2 === 0 ? 'yes' : 'no',
  ]);
});

test('the URL of an iteration that has timed out does not answer the next iteration', async () => {
  const { job, urls } = await run(
    (ctx, urls) =>
      ctx.loop('remind', 0, async (at, iteration) => {
        await iteration.step(
          'mail',
          async () => void urls.push(await iteration.signalUrl('reply')),
        );
        return (await iteration.waitFor('reply', { timeout: at === 0 ? '1 ms' : '1 h' }))
          ? undefined
          : 1;
      }),
    2,
  );
  expect([await post(urls[0]), await post(urls[1]), await post(urls[1])]).toEqual([
    'ended',
    'accepted',
    'ended',
  ]);
  await jobs.result(job);
});

test('a forged or expired URL, and too large a body, change nothing', async () => {
  const { job, urls, first } = await run(async (ctx, urls) => {
    urls.push(await ctx.signalUrl('reply'), await ctx.signalUrl('reply', { expiresIn: '1 ms' }));
    await ctx.waitFor('reply');
  });
  const [head, claims = ''] = first.slice(`${url}/signal/`.length).split('.');
  const changed = Buffer.from(claims, 'base64url')
    .toString()
    .replace('"signal":"reply"', '"signal":"other"');
  const forged = `${url}/signal/${head}.${Buffer.from(changed).toString('base64url')}`;
  const status = async (address = '', init: RequestInit = {}) =>
    (await fetch(address, { method: 'POST', ...init })).status;
  await expect.poll(() => status(urls[1], { method: 'GET' })).toBe(404);
  expect([await status(urls[1]), await status(forged), await status(first.slice(0, -1))]).toEqual([
    404, 404, 404,
  ]);
  expect(await status(first, { body: '"'.repeat(600_000) })).toBe(413);
  expect(await status(first, { body: 'x'.repeat(1_100_000) })).toBe(413);
  expect(
    (
      await fetch(`${url}/v1/watch`, {
        headers: { authorization: `Bearer ${first.split('/').at(-1)}` },
      })
    ).status,
  ).toBe(401);
  expect(await countSignals(job.id)).toBe(0);
});

test('a used URL reaches the database five times in an hour', async () => {
  const { first } = await run(approve);
  const query = vi.spyOn(pg.Client.prototype, 'query');
  onTestFinished(() => query.mockRestore());
  const statuses = [];
  for (let at = 0; at < 30; at += 1) statuses.push((await fetch(first, { method: 'POST' })).status);
  expect(statuses).toEqual(Array.from({ length: 30 }, (_, at) => (at < 5 ? 200 : 429)));
  expect(
    query.mock.calls.filter(([call]) => JSON.stringify(call).includes('leasehold.signal(')),
  ).toHaveLength(5);
  expect(await post((await run(approve)).first)).toBe('accepted');
});

test('leasehold/testing gives a URL without any setting', async () => {
  const urls: string[] = [];
  await runOnce(scripted, runs.push({ script: approve, urls }) - 1, {
    signals: [{ signal: 'approved' }],
  });
  expect(urls).toEqual(['https://leasehold.test/signal/approved']);
});
