/** The commands for events and deploys, and what `doctor` says about events. */
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob } from '../../functions/package/index.ts';
import { leasehold } from '../../functions/package/node.ts';
import { checkEvents } from '../../infra/cli/doctor/events.ts';
import { LEASEHOLD_AUTH_SECRET, signToken, useApp } from '../support/app.ts';
import { advanceAllClocks, NO_GRACE } from '../support/clock.ts';
import { createFunctionApp } from '../support/function-app.ts';
import { serveFetch } from '../support/loopback-server.ts';
import { withCli } from '../support/with-cli.ts';

const app = await useApp();
const cli = await withCli(app);
const { pool, select, pgUrl } = app.database;

const schema = z.object({ order: z.string() });
const outbox = { aggregateType: 'order', aggregateId: ({ order }) => order };
const paid = defineEvent({ type: 'paid', schema, key: ({ order }) => order, outbox });
let heard;
const run = ({ payload }) => void heard.push(payload.order);
const receipt = defineJob({ type: 'receipt', on: [paid], run });
const common = { ...NO_GRACE, database: pool, logger: app.log };
const createWorker = () => leasehold({ ...common, jobs: [receipt] });
const listeners = () => select('select job_type from leasehold.listeners');
beforeEach(() => void (heard = []));

const PUBLISH =
  'publish paid {"order":"1"} --key 1 --tag a --header b=c --aggregate-type order --aggregate-id 1'.split(
    ' ',
  );

test('get and events say what an event did, and never that nobody heard one with a key', async () => {
  const jobs = createWorker();
  const {
    id,
    jobs: [job],
  } = await jobs.publish(paid, { order: '7' });
  await jobs.publish(defineEvent({ type: 'viewed' }));
  await jobs.publish(defineEvent({ type: 'opened', key: () => 'k' }));
  expect((await cli.run(['get', id])).out).toMatch(
    new RegExp(
      `^Event ${id}  paid\\n.*\\nKey: 7\\n1 started\\.\\n\\nJOB.*\\n${job.id} +receipt +Started`,
    ),
  );
  expect((await cli.run(['events'])).out).toMatch(
    /opened +k .*No job is known to have taken it\n.*viewed .*Nobody listened\n.*paid +7 .*1 started/,
  );
  const found = await cli.run(['events', '--type', 'paid', '--key', '7', '--json']);
  expect(JSON.parse(found.out)).toMatchObject({ events: [{ id }], next_cursor: null });
});

test('publish starts a listener, with a token that names the event', async () => {
  const worker = createWorker();
  await worker.runDue();
  const withToken = async (...args) => {
    const { out } = await cli.run(['token', '--actor', 'billing', '--scope', 'outbox', ...args], {
      env: { LEASEHOLD_AUTH_SECRET },
    });
    return await cli.run(PUBLISH, { env: { LEASEHOLD_TOKEN: out.trim() } });
  };
  expect(await withToken()).toMatchObject({ code: 1, err: expect.stringContaining('--event') });
  expect(await withToken('--event', 'other', '--event', 'paid')).toMatchObject({
    code: 0,
    out: expect.stringMatching(/^\S{36} {2}published; version 1 in the outbox\n$/),
  });
  await worker.runDue();
  expect(heard).toEqual(['1']);
  expect(await select(`select (tags, headers)::text from leasehold.outbox_events`)).toEqual([
    '({a},"{""b"": ""c""}")',
  ]);
});

test('token refuses --event without the scope', async () => {
  const args = ['token', '--actor', 'billing', '--scope', 'read', '--event', 'paid'];
  expect(await cli.run(args, { env: { LEASEHOLD_AUTH_SECRET } })).toMatchObject({
    code: 2,
    err: expect.stringContaining('--scope outbox'),
  });
});

test('remove-listener drops the waiting events, once the code has gone', async () => {
  await createWorker().runDue();
  await cli.run(PUBLISH);
  const remove = () => cli.run(['remove-listener', 'receipt'], { env: { DATABASE_URL: pgUrl } });
  expect(await remove()).toMatchObject({ code: 1, err: expect.stringContaining('running code') });
  await advanceAllClocks(pool, '4 min');
  expect((await remove()).out).toBe('Removed the listener "receipt". Events dropped: 1.\n');
  expect(await listeners()).toEqual([]);
});

test('doctor names a type that jobs listen to while it is only appended', async () => {
  const check = () => checkEvents(async (text) => (await pool.query(text)).rows);
  const append = (type, more = '') =>
    pool.query(`select leasehold.append_event(leasehold.new_job_id(), 'order', '1', $1${more})`, [
      type,
    ]);
  const worker = createWorker();
  await worker.runDue();
  await worker.publish(paid, { order: '1' });
  await cli.run(PUBLISH);
  await append('unheard');
  // This is how rc.5's publish stores an event.
  await append('paid', `, p_actor => 'app', p_nonce => 1`);
  expect(await check()).toMatchObject({ status: 'ok' });

  await append('paid');
  await advanceAllClocks(pool, '2 days');
  expect(await check()).toMatchObject({
    status: 'warn',
    found: expect.stringMatching(/: paid$/),
    todo: expect.stringContaining('remove its own enqueue'),
  });
  await cli.run(PUBLISH);
  expect(await check()).toMatchObject({ status: 'ok' });
});

describe('wake', () => {
  const CRON_SECRET = 'a-long-secret-for-the-cron';

  /** Serves an idle function. After the deploy command has run, the old code answers twice more. */
  async function serve() {
    vi.stubEnv('CRON_SECRET', CRON_SECRET);
    vi.stubEnv('LEASEHOLD_AUTH_SECRET', LEASEHOLD_AUTH_SECRET);
    const folder = mkdtempSync(join(tmpdir(), 'leasehold-wake-'));
    const [old, next] = [[], [receipt]].map((jobs, at) =>
      createFunctionApp({ ...common, name: `shop${at}`, jobs }),
    );
    let oldAnswers = 2;
    const server = await serveFetch((request) => {
      const isLive = existsSync(join(folder, 'deployed')) && (oldAnswers -= 1) < 0;
      return (isLive ? next : old).jobs.fetch(request);
    });
    onTestFinished(async () => {
      await Promise.all([server.close(), old.idle(), next.idle()]);
      rmSync(folder, { recursive: true });
    });
    const wake = (env, code = 'fs.writeFileSync("deployed", "")', options = {}) =>
      cli.run(['wake', '--', process.execPath, '-e', code], {
        env: { LEASEHOLD_URL: server.url('/leasehold'), LEASEHOLD_TOKEN: '', ...env },
        folder,
        ...options,
      });
    return { wake, isDeployed: () => existsSync(join(folder, 'deployed')) };
  }
  /** A clock on which each look takes 40 seconds. */
  let hurriedMs = 0;
  const HURRY = { now: () => (hurriedMs += 40_000) };

  test.each(['CRON_SECRET', 'LEASEHOLD_TOKEN'])(
    'repeats until the new code answers, which then declares its listener: %s',
    async (name) => {
      const { wake } = await serve();
      const env = { [name]: name === 'CRON_SECRET' ? CRON_SECRET : await signToken('enqueue') };
      expect(await wake(env)).toMatchObject({ code: 0, out: 'The new code has been woken.\n' });
      await expect.poll(listeners).toEqual(['receipt']);
    },
  );

  test.each([
    ['a preview', { VERCEL_ENV: 'preview' }, 'This is a preview'],
    ['a missing URL', { LEASEHOLD_URL: '' }, 'Set LEASEHOLD_URL'],
    ['old code that stays', {}, 'same code as before'],
  ])('deploys, wakes nothing and exits with 0 for %s', async (_, env, why) => {
    const { wake, isDeployed } = await serve();
    expect(await wake({ CRON_SECRET, ...env }, undefined, HURRY)).toMatchObject({
      code: 0,
      out: expect.stringContaining(why),
    });
    expect([isDeployed(), await listeners()]).toEqual([true, []]);
  });

  test('reports a wrong secret, and exits with 0', async () => {
    const { wake } = await serve();
    expect(await wake({ CRON_SECRET: 'wrong' })).toMatchObject({
      code: 0,
      out: expect.stringContaining('/cron responded with 401'),
    });
  });

  test('without a secret, it says that only a Cloudflare Worker has been woken', async () => {
    const { wake } = await serve();
    expect((await wake({})).out).toMatch(/^The new code answers, which wakes a Cloudflare Worker/);
  });

  test('exits like a deploy that fails', async () => {
    const { wake } = await serve();
    expect(await wake({ CRON_SECRET }, 'process.exit(7)')).toMatchObject({ code: 7, out: '' });
  });
});
