/** What we store about a job shows no password of a URL, and nothing written about another job. */
import { expect, test } from 'vitest';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

const createJobs = (options) =>
  leasehold({ ...NO_GRACE, database: db.pool, logger: new RecordingLog(), ...options });
const select = async (text, ...values) =>
  (await db.pool.query({ text: `select ${text}`, values, rowMode: 'array' })).rows[0]?.[0];

test.each([
  ['postgres://app:hunter2@db:5432/shop', 'postgres://app:***@db:5432/shop'],
  ['"redis://:hunter2@cache" and\namqp://u:p@s/s#@q', '"redis://:***@cache" and\namqp://u:***@q'],
  ['https://u:1234@example.com', 'https://u:***@example.com'],
  ['https://example.com:8080/users?mail=ada@example.com'],
  ['http://[::1]:80/@scope/name, http://localhost:3000\nada@example.com'],
  ['ssh://git@example.com:22/a file:///c:/node_modules/@scope/a.js:1:2'],
])('the error %j is stored as %j', async (message, stored = message) => {
  expect(await select(`leasehold.attempt_error(to_jsonb($1::text)) ->> 'message'`, message)).toBe(
    stored,
  );
});

test('no table has the password from the error of a job, a step, a cause or a child', async () => {
  const fail = () => {
    const url = `https://app:${'hunter'}2@example.com`;
    throw new PermanentError(`Cannot reach ${url}`, { cause: new Error(url) });
  };
  const child = defineJob({ type: 'child', run: fail, onDead: () => undefined });
  const parent = defineJob({
    type: 'parent',
    run: async (_job, ctx) => {
      await ctx.step('caught', fail).catch(() => undefined);
      await ctx.call('child', child);
    },
  });
  const jobs = createJobs({ jobs: [parent, child] });
  await jobs.enqueue(parent);
  await jobs.runDue();
  const findTables = (text) =>
    select(
      `array(select tablename::text from pg_tables where schemaname = 'leasehold'
         and strpos(query_to_xml(format('select t::text from leasehold.%I t', tablename), true, false, '')::text, $1) > 0)`,
      text,
    );
  expect(await findTables('app:***@example.com')).toEqual(
    expect.arrayContaining(['steps', 'job_events']),
  );
  expect(await findTables('hunter2')).toEqual([]);
});

test("the reason for retrying a parent isn't in its child's claim", async () => {
  const task = defineJob({ type: 'task' });
  const parent = defineJob({ type: 'parent', run: (_job, ctx) => ctx.call('task', task) });
  const jobs = createJobs({
    jobs: [parent, task],
    queues: { task: { delivery: 'pull' } },
    access: () => ({ name: 'agent', scopes: 'everything' }),
  });
  const post = async (path, body) => {
    const headers = { 'content-type': 'application/json', 'sec-fetch-site': 'same-origin' };
    const request = new Request(`http://localhost/leasehold/v1/${path}`, {
      method: 'POST',
      headers,
      body: JSON.stringify(body),
    });
    return await (await jobs.fetch(request)).json();
  };
  const { id } = await jobs.enqueue(parent);
  await jobs.runDue();
  const [first] = (await post('queues/task/claims', {})).jobs;
  await db.pool.query(
    `select leasehold.fail(job_id, owner, fencing_token, '"No."', 'permanent') from leasehold.job_state where job_id = $1`,
    [first.id],
  );
  await jobs.runDue();
  await jobs.retry(id, { reason: 'The customer is under investigation.' });
  const [again] = (await post('queues/task/claims', {})).jobs;
  expect(again.history.entries).toMatchObject([
    { type: 'failed' },
    { type: 'retried', text: null },
  ]);
});
