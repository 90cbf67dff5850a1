/** The three apps of docs/examples/saas, on one installation of the packed package. */
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, test, vi } from 'vitest';

import { freePort } from '../../../infra/dev/processes.ts';
import { ROOT } from '../../../infra/dev/state-folder.ts';
import type { Program } from '../../support/program.ts';
import { openExample, type Example } from './support/example.ts';

const LONG_MS = 300_000;
vi.setConfig({ testTimeout: LONG_MS });

let example: Example;
let program: Program;
beforeAll(async () => {
  example = await openExample('saas');
  await example.app.run('npx', ['leasehold', 'migrate'], { DATABASE_URL: example.databaseUrl });
}, LONG_MS);
afterEach(async () => {
  program?.signal('SIGKILL');
  await program?.exit;
});
afterAll(() => example.close());

/** Starts one of the apps, and waits for this text. Returns its address. */
async function start(file: string, ready: string): Promise<string> {
  const port = await freePort();
  const env = { DATABASE_URL: example.databaseUrl, PORT: String(port) };
  program = example.app.start('node', [file], env);
  await program.until(ready);
  return `http://127.0.0.1:${port}`;
}

test('the apps compile in strict mode', async () => {
  const files = ['daily-sync.ts', 'bulk-mailing.ts', 'payment-webhook.ts'];
  const options =
    '--strict --module nodenext --target es2022 --types node --noEmit --checkers 1'.split(' ');
  const tsc = join(ROOT, 'node_modules/.bin/tsc');
  expect(await example.app.run(tsc, [...options, ...files])).toBe('');
});

test('a customer and the schedule of their sync come and go together', async () => {
  const url = await start('daily-sync.ts', 'listening');
  const signUp = (id: string, timeZone: string): Promise<Response> =>
    fetch(`${url}/${id}?timeZone=${timeZone}`, { method: 'PUT' });
  const stored = async (): Promise<unknown> => [
    await example.query('select id from customers order by id'),
    await example.query('select name from leasehold.schedules order by name'),
  ];

  expect(await (await signUp('ada', 'Asia/Tokyo')).text()).toMatch(/T21:00:00.000Z$/);
  expect(await (await signUp('bob', 'UTC')).text()).toMatch(/T06:00:00.000Z$/);
  expect(await (await signUp('cleo', 'Mars/Olympus')).text()).toContain('timeZone');
  expect(await stored()).toEqual([
    [{ id: 'ada' }, { id: 'bob' }],
    [{ name: 'sync:ada' }, { name: 'sync:bob' }],
  ]);

  await fetch(`${url}/bob`, { method: 'DELETE' });
  expect(await stored()).toEqual([[{ id: 'ada' }], [{ name: 'sync:ada' }]]);

  // A day passes.
  const due = await example.query(
    `update leasehold.schedules set next_slot_at = next_slot_at - interval '24 hours',
     decided_until = decided_until - interval '24 hours' returning next_slot_at as at`,
  );
  await program.until('Synced ada');
  expect(await example.query('select synced_for as at from customers')).toEqual(due);
});

test('a mailing reports its failed rows, and notes each of them once', async () => {
  await start('bulk-mailing.ts', 'sent by');
  expect(program.output().match(/^(Row|\d+ sent) .*/gm)).toEqual([
    'Row 2 has failed: This is no address.',
    'Row 4 has failed: The mail server does not answer.',
    expect.stringMatching(/^2 sent by \d{4}-.*Z$/),
  ]);
  await expect
    .poll(() => example.query('select * from bounces order by address'))
    .toEqual([
      { address: 'bob.example.com', code: 'bad_address' },
      { address: 'dan@down.example', code: 'handler_error' },
    ]);
});

test('a payment that is delivered five times counts once, and starts two jobs', async () => {
  const url = await start('payment-webhook.ts', 'listening');
  const paidAt = '2027-01-04T09:00:00.000Z';
  const body = JSON.stringify({ id: 'evt_1', customer: 'ada', cents: 9900, paidAt });
  const deliver = async (): Promise<string> => (await fetch(url, { method: 'POST', body })).text();

  const atOnce = await Promise.all([deliver(), deliver(), deliver(), deliver()]);
  expect(atOnce.toSorted()).toEqual(['created', 'duplicate', 'duplicate', 'duplicate']);
  await program.until(`Receipt of ${paidAt} for ada`);
  await program.until('Extended the plan of ada');
  expect(await deliver()).toBe('duplicate');

  expect(await example.query('select * from payments')).toEqual([
    { customer: 'ada', cents: 9900, paid_at: new Date(paidAt) },
  ]);
  const types = `select type from leasehold.jobs where type ~ '^(payment|plan|receipt)' order by type`;
  expect(await example.query(types)).toEqual([
    { type: 'payment.book' },
    { type: 'plan.extend' },
    { type: 'receipt.send' },
  ]);
});
