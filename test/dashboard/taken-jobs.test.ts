/**
 * The heartbeats of a person who has taken a task. The dashboard's own code talks to the real app, from a hidden tab whose timer
 * the test fires. `browser/board.test.ts` checks what the person sees.
 */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import { createApp } from '../../functions/http/app.ts';
import { callValue } from '../../shared/database/call-sql.ts';
import { signToken, useApp } from '../support/app.ts';
import { advanceAllClocks } from '../support/clock.ts';
import { addJob } from '../support/sql/lease-core.ts';

const app = await useApp({ clock: 'shared' });
const { sql, pool } = app.database;
const queue = 'tickets';
const authorization = `Bearer ${await signToken('read work', { subject: 'anna' })}`;

/** The page's timers. The first keeps its clock, and the second renews its leases. */
const timers: (() => void)[] = [];
const requests: Promise<unknown>[] = [];
let heartbeats = 0;
let isOffline = false;

async function serve(request: Request | string): Promise<Response> {
  if (typeof request === 'string') return Response.json({ actor: 'anna', scopes: [] });
  if (request.url.endsWith('/heartbeat')) heartbeats += 1;
  if (isOffline) throw new TypeError('Failed to fetch');
  request.headers.set('authorization', authorization);
  return await createApp(app.deps()).fetch(request);
}

const realFetch = fetch;
const BROWSER = {
  document: { hidden: true, getElementById: () => ({ dataset: { depth: '0' } }) },
  location: new URL('https://leasehold.test/'),
  addEventListener: () => undefined,
  localStorage: undefined,
  BroadcastChannel: class extends EventTarget {
    postMessage(): void {}
  },
  fetch: (request: Request | string, init?: RequestInit) => {
    // Only the database's driver passes options.
    if (init !== undefined) return realFetch(request, init);
    const response = serve(request);
    requests.push(response);
    return response;
  },
};
for (const [name, value] of Object.entries(BROWSER)) vi.stubGlobal(name, value);

// This project has no types of the DOM, so the compiler must not follow these imports.
const client: string = '../../functions/dashboard/client';
const { generation, startDashboard } = (await import(`${client}/dashboard-state.ts`)) as {
  generation: { value: number };
  startDashboard: () => Promise<void>;
};
const { dismissJob, getTakenJobs, keepTakenJobs, takeNextJob } = (await import(
  `${client}/views/queue/taken-jobs.ts`
)) as {
  keepTakenJobs: () => void;
  takeNextJob: (queue: string) => Promise<boolean>;
  getTakenJobs: () => { job: object; state: string }[];
  dismissJob: (job: object) => void;
};

/** Starts a part of the page, and keeps its timer for the test to fire. */
async function withTimer(start: () => unknown): Promise<void> {
  const spy = vi.spyOn(globalThis, 'setInterval');
  spy.mockImplementation((fire) => timers.push(fire) as never);
  await start();
  spy.mockRestore();
}

// Otherwise the page would load its overview at some point during the tests.
generation.value = 1;
await withTimer(startDashboard);

let jobId: string;
beforeEach(async () => {
  [heartbeats, isOffline, timers.length] = [0, false, 1];
  for (const { job } of getTakenJobs()) dismissJob(job);
  await withTimer(keepTakenJobs);
  const settings = { timeout_seconds: 600 };
  await callValue(sql, 'configure_queue', { queue, settings, actor: 'test' });
  jobId = await addJob(sql, { queue });
  await takeNextJob(queue);
  await settle();
});
afterEach(settle);

/** Waits until the page has handled the responses to all its requests. */
async function settle(): Promise<void> {
  do {
    await Promise.allSettled(requests.splice(0));
    await new Promise(setImmediate);
  } while (requests.length > 0);
}

/** Lets time pass, fires each timer once, and returns the state of the task. */
async function pass(seconds: number): Promise<string | undefined> {
  await advanceAllClocks(pool, seconds * 1000);
  for (const fire of timers) fire();
  await settle();
  return getTakenJobs()[0]?.state;
}

test('S1.5 with one timer a minute, a tab keeps its lease until the timeout of the queue', async () => {
  for (let minute = 1; minute < 10; minute += 1) expect(await pass(61)).toBe('held');
  expect([await pass(61), await pass(61), heartbeats]).toEqual(['lost', 'lost', 10]);
});

test('a tab sends a heartbeat every 30 seconds, and one as soon as it is reloaded', async () => {
  expect([await pass(29), heartbeats, await pass(2), heartbeats]).toEqual(['held', 0, 'held', 1]);
  await withTimer(keepTakenJobs);
  await settle();
  expect([getTakenJobs()[0]?.state, heartbeats]).toEqual(['held', 2]);
});

test('a heartbeat without a response loses nothing', async () => {
  isOffline = true;
  expect(await pass(31)).toBe('unreachable');
  isOffline = false;
  expect(await pass(31)).toBe('held');
});

test('a heartbeat tells the person that the task was cancelled', async () => {
  await callValue(sql, 'cancel', { job_id: jobId, actor: 'maria' });
  expect(await pass(31)).toBe('cancelling');
});
