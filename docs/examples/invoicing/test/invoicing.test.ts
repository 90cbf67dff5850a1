import { readFileSync } from 'node:fs';
import { PGlite } from '@electric-sql/pglite';
import { createTestQueue, type TestQueue } from 'leasehold/pglite';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { app } from '../src/app';
import { jobs } from '../src/jobs';
import { sendMail } from '../src/mail';

vi.mock('../src/mail');
vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 });
vi.stubEnv('DATABASE_URL', 'postgres://test:test@neon.invalid/test'); // nothing connects to it

let queue: TestQueue;
beforeEach(async () => {
  vi.resetAllMocks();
  const pglite = new PGlite();
  await pglite.exec(readFileSync('tables.sql', 'utf8'));
  queue = await createTestQueue(jobs, pglite);
  skipTo(`${YEAR}-01-20T00:00Z`);
});
afterEach(() => queue.close());

const YEAR = new Date().getFullYear() + 1;
const skipTo = (time: string) => queue.skip(`${Date.parse(time) - Date.now()} ms`);

/** Runs what is due, and returns the mails since the last call. */
async function takeMails(): Promise<string[]> {
  await queue.runDue();
  const mails = vi.mocked(sendMail).mock.calls.map(([to, subject]) => `${to} ${subject}`);
  vi.mocked(sendMail).mockClear();
  return mails.sort();
}

/** Adds a tenant with customers. Returns their ids, and a function that calls the app as that tenant. */
async function signUp(timeZone: string, ...emails: string[]) {
  let key = '';
  const call = async (method: string, path: string, body?: object) => {
    const response = await app.request(path, {
      method,
      headers: { 'x-key': key },
      body: JSON.stringify(body),
    });
    return response.ok ? await response.json() : response.status;
  };
  ({ key } = await call('POST', '/tenants', { timeZone }));
  const ids = [];
  for (const email of emails)
    ids.push((await call('POST', '/customers', { email, cents: 900 })).id);
  return { call, ids };
}

test("bills on the first of the month, in each tenant's time zone, and only once", async () => {
  const tokyo = await signUp('Asia/Tokyo', 'aki@example.com');
  await signUp('America/New_York', 'bob@example.com');
  skipTo(`${YEAR}-01-31T21:01Z`);
  expect(await takeMails()).toEqual(['aki@example.com Your invoice: 9.00']);
  expect(await tokyo.call('GET', `/runs/${YEAR}-02`)).toEqual({ sent: 1, failed: 0, total: 1 });

  await tokyo.call('POST', '/runs');
  skipTo(`${YEAR}-02-01T11:01Z`);
  expect(await takeMails()).toEqual(['bob@example.com Your invoice: 9.00']);
});

test('reminders stop when the customer pays', async () => {
  const { call, ids } = await signUp('UTC', 'ada@example.com', 'bob@example.com');
  skipTo(`${YEAR}-02-01T06:01Z`);
  await takeMails();
  queue.skip('7 days');
  expect(await takeMails()).toEqual([
    'ada@example.com Reminder: 9.00',
    'bob@example.com Reminder: 9.00',
  ]);

  await call('POST', `/invoices/${YEAR}-02-${ids[0]}/payment`);
  queue.skip('7 days');
  expect(await takeMails()).toEqual(['bob@example.com Last reminder: 9.00']);
});

test('a tenant sees the attempts of its own deliveries, and a double click replays one once', async () => {
  const { call } = await signUp('UTC', 'ada@example.com');
  vi.mocked(sendMail).mockRejectedValueOnce(new Error('The mailbox is full.'));
  await call('POST', '/runs');
  await takeMails();
  queue.skip('1 min');
  await takeMails();
  const path = `/deliveries/${(await call('GET', '/deliveries')).deliveries[0].id}`;
  const { attempts, replayId } = await call('GET', path);
  expect(attempts).toMatchObject([{ error: 'The mailbox is full.' }, { outcome: 'succeeded' }]);

  const other = await signUp('UTC');
  expect(await other.call('POST', `${path}/replays/${replayId}`)).toBe(404);
  await call('POST', `${path}/replays/${replayId}`);
  await call('POST', `${path}/replays/${replayId}`);
  expect(await takeMails()).toEqual(['ada@example.com Your invoice: 9.00']);
});

test('an erased customer leaves no delivery, and gets no reminder', async () => {
  const { call, ids } = await signUp('UTC', 'ada@example.com');
  await call('POST', '/runs');
  await takeMails();
  await call('DELETE', `/customers/${ids[0]}`);
  queue.skip('7 days');
  expect(await takeMails()).toEqual([]);
  expect(await jobs.count({ tag: `customer:${ids[0]}` })).toMatchObject({ total: 0 });
});
