/**
 * Also covers leasehold.error_fingerprint, leasehold.root_cause, leasehold.message_kind, leasehold.constant_words,
 * leasehold.app_function, leasehold.matching_messages and leasehold.newest_error.
 */
import { expect, test } from 'vitest';

import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import { describeError } from '../../../shared/jobs/attempt-error.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import { invalidPayload } from '../../../shared/leases/handler-result.ts';
import { useApp } from '../../support/app.ts';
import { withCli } from '../../support/with-cli.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { advanceClock } from '../../support/clock.ts';
import { rollUpAll } from './support/history.ts';

const cli = await withCli(await useApp({ clock: 'shared' }));
const { api } = cli.client;
const { sql, pool } = cli.app.database;

/** Adds a job that fails with this error. It is dead, or else waits an hour for its retry. */
async function failJob(queue: string, error: unknown, failureClass = 'permanent'): Promise<string> {
  const id = await addJob(sql, { queue });
  const report = { error, class: failureClass, retry_after_ms: 3_600_000 };
  await callRow(sql, 'fail', { ...(await claimJob(sql, queue)), ...report });
  return id;
}

/** The messages of one row are one kind of error. */
const KINDS = [
  ['Gateway answered 401 for cus_4711', 'Gateway answered 401 for cus_NffrFeUf.'],
  ['Gateway answered 503 for cus_4711', 'Gateway answered 503 for cus_401'],
  ['Request failed with status code 404'],
  ['Request failed with status code 429'],
  ['401 status code (no body)'],
  ['500 status code (no body)'],
  ['Order 404 not found', 'Order 503 not found', 'Order #7 not found'],
  [
    'Charge ch_3NxA9bQ of $12.50 failed',
    'Charge ch_1 of 1.200,00 € failed',
    'Charge 1 of 5 EUR failed',
  ],
  ['No user 0193a1b2-c3d4-7e5f-8a6b-0123456789ab', 'No user ada@example.com', 'No user deadbeef'],
  [
    'Cannot reach https://a.example/x?y',
    'Cannot reach 10.0.0.1:5432',
    'Cannot reach api.shop.com',
    'Cannot reach fe::ab',
  ],
  [
    `Can't find "Ada L" in it's list`,
    "Can't find 'O'Neil' in it's list",
    "Can't find `x` in it's list",
  ],
  [`Can't delete "Ada L" in it's list`],
  ['Timed out after 200 ms on Sat Dec 26 2026', 'Timed out after 5s on Sun Jan 03 2027'],
  ['Missing: 1', 'Missing: 1, 2, 3', 'Missing: /var/data/report'],
  ['connect ECONNREFUSED 127.0.0.1:80'],
  ['connect ETIMEDOUT 127.0.0.1:80'],
  ['user.save is not a function'],
  ['order.total is not a function'],
  ['{"error":"card_declined","id":"ch_1"}', '{"error":"card_declined","id":"ch_2"}'],
  ['{"error":"rate_limited","id":"ch_1"}'],
  ['Stripe: 401 {"id":"a"}', 'Stripe: 401 {"id":"b"}'],
  ['Upload failed: 403'],
  ['Upload failed: 503'],
  // Prisma names the reason after an excerpt of the code.
  [`${'await prisma.user.update()\n'.repeat(15)}Unique constraint failed`],
  [`${'await prisma.user.update()\n'.repeat(15)}Record not found`],
  ['Stripe: 402 {"id":"a"}'],
  [
    'Bank said {"code":"card_declined","name":"Ada"}',
    'Bank said {"code":"card_declined","name":"Bo"}',
  ],
  ['Bank said {"code":"key_expired","name":"Ada"}'],
  ['duplicate key value violates unique constraint "users_pkey"'],
  ['duplicate key value violates unique constraint "users_email_key"'],
  ['Invalid API Key provided: sk_live_****N08e', 'Invalid API Key provided: sk_live_****zwjs'],
  ['Failed query: select $1\nparams: Ada', 'Failed query: select $1\nparams: Grace'],
  ['Карта 17 отклонена', 'Карта 18 отклонена'],
  ['Сервер 17 недоступен'],
  ['ffmpeg exited with code 137'],
  ['ffmpeg exited with code 1'],
  ["Cannot read properties of undefined (reading 'width')"],
  ["Cannot read properties of undefined (reading 'email')"],
  [
    "Cannot read properties of null (reading 'cus_1')",
    "Cannot read properties of null (reading 'cus_2')",
  ],
  ['connect ECONNREFUSED 10.0.0.5:6379', 'connect ECONNREFUSED ::1:6379'],
  ['connect ECONNREFUSED 10.0.0.9:5432'],
  ['getaddrinfo ENOTFOUND api.stripe.com'],
  ['getaddrinfo ENOTFOUND api.twilio.com'],
  ['Cannot find module "sharp"'],
  ['Cannot find module "pg"'],
  ["Cannot find module './chunk-ABCD.js'", "Cannot find module './chunk-WXYZ.js'"],
  ['SMTP 550'],
  ['SMTP 421'],
  ['Rejected: 550 5.1.1'],
  ['Rejected: 452 4.2.2'],
  ['Twilio error 21211'],
  ['Twilio error 21610'],
  ['Import error: 12 rows', 'Import error: 13 rows'],
  ['Unknown zip code 10115', 'Unknown zip code 90210'],
  ['Cannot open holiday.mov', 'Cannot open uploads/Wedding.MOV', 'Cannot open cat.mp4'],
  ['response.json is not a function'],
  ['request.json is not a function'],
];

test(
  'ids, amounts, addresses and quoted parts split no group, but an HTTP status does',
  { tags: 'slow' },
  async () => {
    const found = new Map<unknown, string[]>();
    for (const message of KINDS.flat()) {
      const job_id = await failJob('kinds', { message });
      const job: Job | null = await callValue(sql, 'get_job', { job_id });
      const fingerprint = job?.last_error?.fingerprint;
      found.set(fingerprint, [...(found.get(fingerprint) ?? []), message]);
    }
    expect([...found.values()]).toEqual(KINDS);
  },
);

/** The frames of one row are the same place in different builds. */
const PLACES = [
  [
    'sendMail (/app/jobs/mail.js:12:3)',
    'async sendMail (file:///releases/42/jobs/mail.js:40:9)',
    'sendMail2 (/var/task/chunk-KQWZABCD.mjs:1:88211)',
    'Xe.sendMail$1 [as run] (index-b3f9a1.js:1:2)',
    'connect (/app/node_modules/smtp/index.js:1:2)\n    at emit (node:events:5:2)\n    at Array.map (<anonymous>)\n    at sendMail (a.js:1:2)',
  ],
  ['loadUser (/app/jobs/mail.js:12:3)\n    at sendMail (/app/jobs/mail.js:20:3)'],
  [
    'Xe (/app/.next/server/chunks/4821.js:1:2)',
    'async aQt (/app/.next/server/chunks/977.js:1:9)',
    '/app/a.js:1:2',
    'Object.<anonymous> (b.js:1:2)',
  ],
];

test(
  'the function of the app splits a group, but a new build does not',
  { tags: 'slow' },
  async () => {
    const found = new Map<unknown, string[]>();
    for (const place of PLACES.flat()) {
      const id = await failJob('places', { message: 'No', stack: `Error: No\n    at ${place}` });
      const fingerprint = (await api.getJob({ id }))?.last_error?.fingerprint;
      found.set(fingerprint, [...(found.get(fingerprint) ?? []), place]);
    }
    expect([...found.values()]).toEqual(PLACES);
  },
);

test('the name of an error splits a group, and a code of its own joins one', async () => {
  for (const error of [new Error('No'), new TypeError('No')])
    await failJob('named', describeError(error));
  for (const message of ['One', 'Another']) await failJob('named', { code: 'own', message });
  const { groups } = await api.listErrors({ queue: 'named' });
  expect(groups.map(({ dead }) => dead)).toEqual([2, 1, 1]);
  expect(groups[0]?.fingerprint).toBe('own');
  expect(groups.map(({ sample }) => sample.name)).toContain('TypeError');
});

test('the root cause splits a group, stands in its title, and can be searched', async () => {
  const causes = [
    'connect EHOSTDOWN 10.0.0.1:80',
    'connect EHOSTDOWN 10.0.0.2:80',
    'other side closed',
  ];
  for (const cause of causes)
    await failJob(
      'caused',
      describeError(new TypeError('fetch failed', { cause: new Error(cause) })),
    );
  const { groups } = await api.listErrors({ queue: 'caused' });
  expect(groups.map(({ dead, sample }) => [dead, sample.message])).toEqual([
    [2, 'fetch failed: connect EHOSTDOWN 10.0.0.2:80'],
    [1, 'fetch failed: other side closed'],
  ]);
  expect((await api.listJobs({ search: 'ehostdown' })).jobs).toHaveLength(2);
});

test(
  'the command line names errors by their message, and retries exactly one kind',
  { tags: 'slow' },
  async () => {
    const fail = (error: Error, how?: string) => failJob('pay', describeError(error), how);
    for (const n of [1, 2, 3]) await fail(new Error(`The bank answered 401 for cus_${n}`));
    await fail(new Error('The bank answered 401 for cus_4'), 'transient');
    for (const n of [1, 2]) await fail(new Error(`The bank declined $${n}.50`));
    await rollUpAll(cli.app.database);
    const run = async (...args: string[]) => await cli.run([...args, '--queue', 'pay']);

    expect((await api.listErrors({ queue: 'pay' })).groups[0]).toMatchObject({
      sample: { message: 'The bank answered 401 for cus_3' },
      fingerprint: expect.stringMatching(/^[0-9a-f]{12}$/) as string,
      dead: 3,
      retried: 1,
      is_new: true,
    });
    expect((await run('retry', '--dry-run')).out).toContain(
      '5 would be retried.\n  3 × The bank answered 401 for cus_3\n  2 × The bank declined $2.50\n',
    );
    const retry = (error: string) => run('retry', '--error', error, '--yes', '--reason', 'r');
    expect(await retry('The bank')).toMatchObject({ code: 2, out: '' });
    expect(await retry('handler_error')).toMatchObject({ code: 2, out: '' });
    expect((await retry('declined')).out).toBe('Retried 0 jobs.\n');
    expect((await retry('bank answered 401')).out).toBe('Retried 3 jobs.\n');
    expect((await api.listJobs({ queue: 'pay', state: 'dead' })).jobs).toHaveLength(2);

    const stats = await pool.query(`select s::text from leasehold.stats s where queue = 'pay'`);
    expect(stats.rows.length).toBeGreaterThan(0);
    expect(JSON.stringify(stats.rows)).not.toMatch(/bank|cus_/);
  },
);

test('an error is new only if it has not come before, even if those jobs are gone', async () => {
  const id = await failJob('aged', 'Known');
  await api.cancelJobs({ state: 'dead', jobs: [id], reason: 'r' });
  await rollUpAll(cli.app.database);
  expect((await api.listErrors({ queue: 'aged' })).groups).toEqual([]);
  await advanceClock(pool, '3 days');
  for (const message of ['Known', 'Fresh']) await failJob('aged', message);
  const { groups } = await api.listErrors({ queue: 'aged' });
  expect(Object.fromEntries(groups.map((group) => [group.sample.message, group.is_new]))).toEqual({
    Known: false,
    Fresh: true,
  });
});

test('a search finds parts of messages, of dead jobs and of those that will retry', async () => {
  await addJob(sql, { queue: 'pay' });
  const dead = await failJob('found', 'Mailbox is full');
  const retrying = await failJob('found', 'Mailbox is locked', 'transient');
  const search = async (words: string, filter = {}) =>
    (await api.listJobs({ search: words, ...filter })).jobs.map(({ id }) => id);
  expect(await search('MAILBO')).toEqual([retrying, dead]);
  expect(await search('mailbox full')).toEqual([dead]);
  expect(await search('"is locked"')).toEqual([retrying]);
  expect(await search('mailbox', { state: 'dead' })).toEqual([dead]);
  expect(await search('mailbox', { queue: 'pay' })).toEqual([]);
  expect((await cli.run(['list', 'mailbox', 'full'])).out).toContain(dead);
});

test('get shows the message, the frames of the app, the causes, and the fields of a payload', async () => {
  const error = new TypeError('fetch failed', { cause: new Error('connect ECONNREFUSED') });
  error.stack = `TypeError: fetch failed
    at node:internal/deps/undici/undici:13510:13
    at async charge (/app/jobs/pay.js:12:3)
    at async run (/app/node_modules/leasehold/dist/index.js:1:2)
    at async Promise.all (index 0)`;
  expect((await cli.run(['get', await failJob('shown', describeError(error))])).out).toContain(`
TypeError: fetch failed
  … 1 more in packages and the runtime
  at async charge (/app/jobs/pay.js:12:3)
  … 2 more in packages and the runtime
Caused by: connect ECONNREFUSED
`);
  const result = invalidPayload([{ path: 'to', message: 'must be a text' }]);
  const id = await failJob('shown', 'error' in result && result.error);
  expect((await cli.run(['get', id])).out).toContain('schema.\n  to: must be a text\n');
});

test('the preview of a payload starts with the fields that identify something', async () => {
  for (const payload of [{ n: 1, paid: true, to: 'sam', customer_id: 'c1' }, {}, [1]])
    await addJob(sql, { queue: 'ids', payload });
  const { jobs } = await api.listJobs({ queue: 'ids', include: 'payload_preview' });
  expect(jobs.map((job) => job.payload_preview)).toEqual([
    '[1]',
    '{}',
    '{"customer_id": "c1", "to": "sam", "n": 1, "paid": true}',
  ]);
});

test('a list shows the start of small payloads, and only on request', async () => {
  for (const size of [1, 500, 50_000])
    await addJob(sql, { queue: 'peek', payload: { a: 'x'.repeat(size) } });
  const { jobs } = await api.listJobs({ queue: 'peek', include: 'payload_preview' });
  expect(jobs.map((job) => job.payload_preview)).toEqual([
    null,
    `{"a": "${'x'.repeat(113)}`,
    '{"a": "x"}',
  ]);
  expect((await api.listJobs({ queue: 'peek' })).jobs[2]).not.toHaveProperty('payload_preview');
});

test(
  'behind 5,000 other failures, a search for a message continues by cursor',
  { tags: 'release' },
  async () => {
    const id = await failJob('deep', 'A needle');
    // Ids are in order only from one millisecond to the next.
    await advanceClock(pool, 1);
    await pool.query(
      `with added as (
       insert into leasehold.jobs (id, run_at, created_at, max_attempts, home_lane, queue, type, created_by, payload)
       select leasehold.new_job_id(), now(), now(), 1, 3, 'deep', 't', 'test', '0' from generate_series(1, 5100) returning id
     )
     insert into leasehold.job_state (job_id, max_attempts, home_lane, run_at, lane, queue, stop_reason, stopped_at, error)
     select id, 1, 3, now(), 8, 'deep', 'permanent_failure', now(), '{"message": "Hay"}' from added`,
    );
    expect((await api.listJobs({ search: 'needle' })).jobs).toEqual([]);
    expect((await cli.run(['list', 'needle', '--all'])).out).toContain(id);
  },
);
