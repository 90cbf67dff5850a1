import { expect, test } from 'vitest';

import { callRow } from '../../../shared/database/call-sql.ts';
import { tick } from '../../../shared/dispatch/dispatcher.ts';
import { runTask } from '../../../shared/dispatch/tasks.ts';
import { STATS_API } from '../../../shared/api/stats.ts';
import { MAX_ROLL_UP_CALLS_PER_PASS, MAX_ROLL_UP_EVENTS } from '../../../shared/stats/roll-up.ts';
import { useApp } from '../../support/app.ts';
import type { CallOptions } from '../../support/app.ts';
import { addJob, claimJob, expireLease, makeDue } from '../../support/sql/lease-core.ts';
import { advanceClock } from '../../support/clock.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import { addCompletions, rollUpAll } from './support/history.ts';

const app = await useApp({ clock: 'shared' });
const { sql, pool } = app.database;

const stats = async (query: string, options?: CallOptions) =>
  STATS_API.readStats.responses[200].body.parse(
    (await app.call('GET', `/v1/stats?${query}`, options)).body,
  );
const errors = async (query: string, options?: CallOptions) =>
  STATS_API.listErrors.responses[200].body.parse(
    (await app.call('GET', `/v1/errors?${query}`, options)).body,
  );
const retryMatching = async (body: object) =>
  (await app.call('POST', '/v1/jobs/retry', { body })).body;

/** Adds a job that fails once with each code, and is then dead. */
async function failWith(queue: string, type: string, codes: readonly string[]): Promise<string> {
  const id = await addJob(sql, { queue, type, max_attempts: codes.length });
  for (const code of codes) {
    await makeDue(pool, id);
    await callRow(sql, 'fail', {
      ...(await claimJob(sql, queue)),
      class: 'transient',
      error: { code, message: `${code} of ${id}` },
    });
  }
  return id;
}

async function addJobs(queue: string, count: number, types = 1): Promise<void> {
  const jobs = Array.from({ length: count }, (_, n) => ({
    queue,
    type: `t${n % types}`,
    payload: 0,
  }));
  await app.call('POST', '/v1/jobs/batch', { body: { jobs } });
}

/** All waiting jobs of the queue die at the same time, without an error. */
async function buryAll(queue: string): Promise<void> {
  await pool.query(
    `select leasehold.bury(s, now(), 'test', 'attempts_used_up', null) from leasehold.job_state s where s.queue = $1 and s.lane <> 8`,
    [queue],
  );
}

test('successes, retries, deaths and times are counted per queue and type', async () => {
  const id = await addJob(sql, { queue: 'mail', type: 'receipt' });
  await advanceClock(pool, '1 h');
  await claimJob(sql, 'mail');
  await expireLease(pool, id);
  await callRow(sql, 'complete', await claimJob(sql, 'mail'));
  await failWith('mail', 'digest', ['busy', 'busy', 'busy']);

  const all = await stats('');
  expect(all.parts).toMatchObject([{ name: 'mail', total: { done: 1, retried: 3, dead: 1 } }]);
  expect(Number(all.total.wait_p95_ms) / 3_600_000).toBeCloseTo(1, 1);
  expect((await stats('queue=mail')).parts).toMatchObject([
    { name: 'digest', total: { done: 0, retried: 2, dead: 1, run_p50_ms: null } },
    { name: 'receipt', total: { done: 1, retried: 1, dead: 0 } },
  ]);
  expect((await stats('type=receipt')).total).toMatchObject({ done: 1, dead: 0 });
});

test('errors are grouped by queue, type and code, and one group can be retried', async () => {
  await failWith('pay', 'refund', ['auth']);
  const longAgo = (await errors('queue=pay')).groups[0]?.first_at;
  await advanceClock(pool, '2 days');
  const newest = await failWith('pay', 'refund', ['busy', 'auth', 'auth']);
  await rollUpAll(app.database);
  const declined = await failWith('pay', 'refund', ['busy', 'declined']);
  await failWith('pay', 'charge', ['auth']);

  const { groups } = await errors('queue=pay');
  expect(groups).toMatchObject([
    { fingerprint: 'auth', dead: 2, retried: 1, first_at: longAgo, sample: { job_id: newest } },
    { fingerprint: 'auth', type: 'charge', dead: 1, retried: 0 },
    { fingerprint: 'declined', dead: 1, sample: { message: `declined of ${declined}` } },
    { fingerprint: 'busy', dead: 0, retried: 2, sample: { message: `busy of ${declined}` } },
  ]);
  expect(groups.map(({ trend }) => trend.reduce((sum, one) => sum + one))).toEqual([2, 1, 1, 2]);

  const filter = { queue: 'pay', type: 'refund', fingerprint: 'auth' };
  expect(await retryMatching({ filter, expected_count: 2, reason: 'r' })).toMatchObject({
    count: 2,
  });
  expect((await errors('type=refund&fingerprint=auth')).groups).toMatchObject([
    { dead: 0, retried: 1 },
  ]);
});

test('a token sees only the errors and numbers of its queues', async () => {
  await failWith('mine', 't', ['busy', 'busy']);
  await failWith('theirs', 't', ['busy', 'busy']);
  const token = { queues: ['mine', 'none'] };
  expect(await errors('', token)).toMatchObject({ groups: [{ queue: 'mine' }], left_out: 0 });
  expect(await stats('', token)).toMatchObject({ parts: [{ name: 'mine' }], total: { dead: 1 } });
  for (const path of ['/v1/stats', '/v1/errors']) {
    expect((await app.call('GET', `${path}?queue=theirs`, token)).status).toBe(403);
    expect((await app.call('GET', `${path}?queue=none`, token)).status).toBe(404);
  }
});

test('an answer has at most 200 groups', async () => {
  await addJobs('varied', 203, 203);
  await buryAll('varied');
  const { groups, left_out: leftOut } = await errors('queue=varied');
  expect([groups.length, leftOut]).toEqual([200, 3]);
});

test(
  'a large group is retried 1,000 at a time, each job once, at one pace',
  { tags: 'slow' },
  async () => {
    await addJobs('many', 1000);
    await addJobs('many', 2);
    await buryAll('many');
    const filter = {
      queue: 'many',
      fingerprint: (await errors('queue=many')).groups[0]?.fingerprint,
    };
    // These jobs have no error, so the reason is their fingerprint.
    expect(filter.fingerprint).toBe('attempts_used_up');
    const order = { filter, expected_count: 1002, reason: 'r', per_second: 1 };
    expect(await retryMatching({ ...order, expected_count: 1000 })).toMatchObject({
      actual_count: 1002,
      more: false,
    });
    const first = await retryMatching(order);
    await buryAll('many');
    const second = await retryMatching({ ...order, cursor: first['next_cursor'] });
    expect([first['count'], second['count'], second['next_cursor']]).toEqual([1000, 2, undefined]);
    const later = await pool.query(
      `select from leasehold.job_state where queue = 'many' and run_at > now() + interval '10 min'`,
    );
    expect(later.rowCount).toBe(2);
  },
);

test.each(['two\nlines', '\u001b[31mred'])(
  'jobs with the code %j can be found and retried',
  async (code) => {
    const queue = `odd-${code.charCodeAt(0)}`;
    const id = await failWith(queue, 't', [code]);
    const query = `fingerprint=${encodeURIComponent(code)}`;
    expect(await errors(query)).toMatchObject({ groups: [{ fingerprint: code }] });
    expect((await app.call('GET', `/v1/jobs?${query}`)).body).toMatchObject({ jobs: [{ id }] });
    expect((await app.call('GET', `/v1/jobs?${query}%00`)).status).toBe(400);
    expect(
      await retryMatching({ filter: { fingerprint: code }, expected_count: 1, reason: 'r' }),
    ).toMatchObject({ count: 1 });
  },
);

test('waiting for its turn in a slow retry costs a job none of its retry time', async () => {
  await addJobs('paced', 3);
  await buryAll('paced');
  await retryMatching({
    filter: { queue: 'paced' },
    expected_count: 3,
    reason: 'r',
    per_second: 1,
  });
  const { rows } = await pool.query(
    `select distinct (retry_until - run_at)::text as budget from leasehold.job_state where queue = 'paced'`,
  );
  expect(rows).toEqual([{ budget: '7 days' }]);
});

test('a read catches up when the last pass was long ago', { tags: 'slow' }, async () => {
  await addCompletions(pool, await addJob(sql, { queue: 'busy' }), 16_000);
  await waitForStableLog(sql);
  expect(await stats('queue=busy')).toMatchObject({
    complete_until: null,
    total: { done: 16_000 },
  });
});

test('the tick rolls up, and asks for another pass only while each call was full', async () => {
  await addCompletions(pool, await addJob(sql, { queue: 'flood' }), 3);
  await waitForStableLog(sql);
  let calls = 0;
  const query: typeof sql.query = async (text, ...rest) => {
    if (!text.includes('roll_up_stats(')) return await sql.query(text, ...rest);
    calls += 1;
    return [{ roll_up_stats: MAX_ROLL_UP_EVENTS }] as never;
  };
  await tick(app.deps({ sql: { query } }));
  await app.backgroundDone();
  expect([calls, app.launched.splice(0)]).toEqual([
    MAX_ROLL_UP_CALLS_PER_PASS,
    [{ task: 'maintenance' }],
  ]);
  await runTask(app.deps(), { task: 'maintenance' });
  expect(await app.database.select('select max(done)::int from leasehold.stats')).toEqual([3]);
  expect(app.launched).toEqual([]);
});

test(
  'the tick rolls up, and asks for another pass only while it is behind',
  { tags: 'release' },
  async () => {
    const count = MAX_ROLL_UP_CALLS_PER_PASS * MAX_ROLL_UP_EVENTS + 1;
    await addCompletions(pool, await addJob(sql, { queue: 'flood' }), count);
    await waitForStableLog(sql);
    await tick(app.deps());
    await app.backgroundDone();
    expect(app.launched.splice(0)).toEqual([{ task: 'maintenance' }]);
    await runTask(app.deps(), { task: 'maintenance' });
    const { rows } = await pool.query(
      `select distinct done::int from leasehold.stats where queue = 'flood'`,
    );
    expect(rows).toEqual([{ done: count }]);
    expect(app.launched).toEqual([]);
  },
);
