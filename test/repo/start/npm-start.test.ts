/**
 * What a new user does: run `npm start`, open the link, paste the command, press Ctrl-C. The path has a space, and Node is the
 * installed one.
 */
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';

import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { processesWith } from '../../support/processes.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { Program } from '../../support/program.ts';
import { copyCheckout, plainEnvironment } from './checkout.ts';
import type { Checkout } from './checkout.ts';
import { npmStart } from './npm-start.ts';

const READY = 'Ctrl-C stops everything';
const LONG_MS = 300_000;
/** The shop's first workflow waits on real timers for up to half a minute, and shares the machine with all of its other jobs. */
const POLLING = { timeout: 150_000, interval: 250 };

let checkout: Checkout;
let running: Program | undefined;

beforeAll(() => {
  checkout = copyCheckout();
}, LONG_MS);

afterEach(async () => {
  running?.signal('SIGINT');
  await running?.exit;
  for (const pid of processesWith(checkout.path)) process.kill(pid, 'SIGKILL');
}, LONG_MS);

afterAll(() => checkout.remove());

describe('npm start', { timeout: LONG_MS }, () => {
  test('the link shows a shop at work, the command adds a job, the tour of the README works, a second start is refused, Ctrl-C stops all', async () => {
    const run = start();
    await run.until(READY);
    const visitor = await signIn(run);
    const { get, listTypes, origin } = visitor;
    expect(await (await get('/')).text()).toContain('?asset=dashboard.js');
    expect((await get('/assets/dashboard.js')).status).toBe(200);
    const { id } = json(findCurl(run));
    const readState = async () =>
      ((await (await get(`/v1/jobs/${String(id)}`)).json()) as { state: string }).state;
    await expect.poll(readState, POLLING).toBe('succeeded');
    await expect
      .poll(() => listTypes('dead'), POLLING)
      .toEqual(['mail.send', 'order.wholesale', 'stock.sync', 'stock.sync']);
    // The dead order is rolled back.
    for (const type of ['order.refund', 'stock.release'])
      await expect.poll(() => listTypes(`succeeded&type=${type}`), POLLING).toEqual([type]);
    const workflow = /\/jobs\/[\da-f-]{36}/.exec(run.output())?.[0];
    const history = await (await get(`/v1${workflow}/events?limit=200`)).text();
    for (const sign of ['bank_busy', 'crates/joined', 'no_route']) expect(history).toContain(sign);
    // The large order has a question.
    await expect.poll(() => listTypes('escalated'), POLLING).toHaveLength(1);
    expect(await (await get('/v1/schedules')).text()).toContain('shop.take-orders');
    expect(await (await fetch(`${origin}/page.js`)).text()).toContain('Your message');
    const created = await fetch(`${origin}/chats`, { method: 'POST' });
    const chatUrl = `${origin}/chats/${await created.text()}`;
    const [cookie = ''] = String(created.headers.get('set-cookie')).split(';');
    const headers = { cookie, 'content-type': 'application/json' };
    const message = { id: '1', role: 'user', parts: [{ type: 'text', text: 'Order 1042' }] };
    await fetch(chatUrl, { method: 'POST', headers, body: JSON.stringify(message) });
    await expect
      .poll(async () => await (await fetch(chatUrl, { headers })).text(), POLLING)
      .toContain('approval-requested');

    await followReadme(visitor);

    expect(filesOthersCanRead(join(checkout.path, '.leasehold'))).toEqual(['.gitignore']);
    const header = readFileSync(join(checkout.path, '.leasehold/authorization'), 'utf8');
    expect(run.output()).not.toContain(header.trim().split(' ').at(-1));

    const second = npmStart(checkout.path);
    expect(await second.exit).not.toBe(0);
    expect(second.output()).toContain('already running in this folder');
    expect(await readState()).toBe('succeeded');

    run.signal('SIGINT');
    await run.exit;
    expect(run.output()).toContain('Stopping');
    expect(processesWith(checkout.path)).toEqual([]);
  });

  test('--empty has nothing of the shop, and keeps its data and its link through a kill -9', async () => {
    const killed = start(['--empty']);
    await killed.until(READY);
    const before = await signIn(killed);
    json(readCurl('docs/run/standalone-service.md', before.origin));
    await expect.poll(() => before.listTypes('succeeded'), POLLING).toEqual(['http.request']);
    process.kill(holder().pid, 'SIGKILL');
    await killed.exit;
    expect(processesWith(checkout.path).length).toBeGreaterThan(0);

    const run = start(['--empty']);
    await run.until(READY);
    expect(run.output()).toContain('from an earlier run that was killed');
    const after = await signIn(run);
    expect(after.query).toBe(before.query);
    for (const session of [before, after])
      expect(await session.listTypes('succeeded')).toEqual(['http.request']);

    run.signal('SIGTERM');
    await run.exit;
    expect(processesWith(checkout.path)).toEqual([]);
  });

  test('it uses DATABASE_URL if that is set, and puts no shop into it', async () => {
    const database = await createTestDatabase({ clock: 'running' });
    try {
      const run = start([], { DATABASE_URL: database.pgUrl });
      await run.until(READY);
      json(findCurl(run));
      const select = async (text: string) => (await database.pool.query<object>(text)).rows;
      await expect
        .poll(() => select('select from leasehold.finished_jobs'), POLLING)
        .toHaveLength(1);
      expect(await select('select type from leasehold.jobs')).toEqual([{ type: 'http.request' }]);
      expect(run.output()).not.toContain(new URL(database.pgUrl).password);
      run.signal('SIGINT');
      await run.exit;
    } finally {
      await database.drop();
    }
  });

  test('--help lists the options, and a wrong option is refused', async () => {
    const help = npmStart(checkout.path, ['--help']);
    expect(await help.exit).toBe(0);
    expect(help.output()).toContain('--empty');
    const wrong = npmStart(checkout.path, ['--port', 'x']);
    expect(await wrong.exit).not.toBe(0);
    expect(wrong.output()).toContain('--port must be a number');
  });
});

/** Orders tea, finds the order's event at its consumer, and takes the task that the agents have left. */
async function followReadme({ call, listTypes, origin }: Awaited<ReturnType<typeof signIn>>) {
  json(readCurl('README.md', origin));
  // The printed command has ordered for "you" too.
  await expect
    .poll(() => listTypes('succeeded&queue=loyalty&search=you'), POLLING)
    .toEqual(['points.award', 'points.award']);

  await expect.poll(() => listTypes('succeeded&queue=support'), POLLING).toHaveLength(4);
  type Listed = { jobs: [{ id: string; fencing_token: string }] };
  const refund = (await call<Listed>('/v1/jobs?state=succeeded&queue=support')).jobs.at(-1);
  expect(await call(`/v1/jobs/${refund?.id}`)).toMatchObject({
    finished_by: 'tea-agent',
    result: 'refund-agent had already refunded the card, so I only sent the confirmation.',
  });
  const [task] = (await call<Listed>('/v1/queues/support/claims', {})).jobs;
  expect(task).toMatchObject({
    fencing_token: '1',
    payload: { title: 'Recommend a tea' },
  });
  await call(`/v1/leases/${task.id}/complete`, { fencing_token: task.fencing_token });
  expect(await listTypes('succeeded&queue=support')).toHaveLength(5);
}

/** Returns the first `curl` of a page, for the port that this run got. */
function readCurl(page: string, origin: string): string {
  const command = /^curl .*127\.0\.0\.1:8787[^`]+/m.exec(readIfPresent(page) ?? '')?.[0] ?? 'false';
  return command.replaceAll('http://127.0.0.1:8787', origin);
}

function start(args: readonly string[] = [], env: Readonly<Record<string, string>> = {}): Program {
  running = npmStart(checkout.path, args, env);
  return running;
}

function findCurl(run: Program): string {
  return /^ {2}(curl .*)$/m.exec(run.output())?.[1] ?? 'false';
}

/** Opens the printed link, and keeps its cookie. */
async function signIn(run: Program) {
  const link = new URL(/http\S+sign-in\S+/.exec(run.output())?.[0] ?? '');
  const response = await fetch(link, { redirect: 'manual' });
  const [cookie = ''] = response.headers.get('set-cookie')?.split(';') ?? [];
  const headers = { cookie, 'sec-fetch-site': 'same-origin', 'content-type': 'application/json' };
  const get = (path: string) => fetch(`${holder().url}${path}`, { headers });
  const call = async <Result>(path: string, body?: object): Promise<Result> => {
    const post = body && { method: 'POST', body: JSON.stringify(body) };
    return (await (await fetch(`${holder().url}${path}`, { headers, ...post })).json()) as Result;
  };
  const listTypes = async (state: string): Promise<string[]> => {
    const { jobs } = (await (await get(`/v1/jobs?state=${state}`)).json()) as {
      jobs: { type: string }[];
    };
    return jobs.map(({ type }) => type).toSorted();
  };
  return { origin: link.origin, query: link.search, cookie, get, call, listTypes };
}

/** Runs a command in a shell. */
function json(command: string): Record<string, unknown> {
  const printed = execFileSync('sh', ['-c', command], {
    cwd: checkout.path,
    encoding: 'utf8',
    env: plainEnvironment(),
  });
  return JSON.parse(printed) as Record<string, unknown>;
}

function filesOthersCanRead(folder: string): string[] {
  return readdirSync(folder, { withFileTypes: true })
    .filter((entry) => entry.isFile() && (statSync(join(folder, entry.name)).mode & 0o077) !== 0)
    .map((entry) => entry.name);
}

function holder(): { readonly pid: number; readonly url: string } {
  const text = readFileSync(join(checkout.path, '.leasehold', 'running.json'), 'utf8');
  return JSON.parse(text) as { pid: number; url: string };
}
