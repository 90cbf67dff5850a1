/** Batches at their limits. */
import { beforeEach, expect, test, vi } from 'vitest';

import { defineEvent, defineJob, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { useApp } from '../../support/app.ts';
import { breaksInvariant } from '../../support/audit.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { RecordingLog } from '../../support/recording-log.ts';

vi.setConfig({ testTimeout: 600_000 });

const MOST = 100_000;
const happened = defineEvent({ type: 'happened', schema: unchecked<number>() });
const item = defineJob({ type: 'i', on: [happened], schema: unchecked<number>() });
const times = <Item>(length: number, create: (at: number) => Item) =>
  Array.from({ length }, (_, at) => create(at));
const parent = defineJob({
  type: 'parent',
  // A heartbeat waits for the spawn, which can outlast the default lease on a busy machine.
  lease: '10 min',
  run: async (_job, ctx) => {
    const ids = await ctx.spawn(
      'items',
      times(MOST, (at) => item.job(at)),
    );
    const children = await ctx.join('items');
    return children.filter(({ id, result }, at) => id === ids[at] && result === at + 1).length;
  },
});

const { app, jobs: overHttp } = withJobs(await useApp({ jobs: [item] }));
const { pool } = app.database;
let overTcp: NodeJobs;
beforeEach(() => {
  overTcp = leasehold({ jobs: [item, parent], database: pool, logger: new RecordingLog() });
});

const countCommits = async () =>
  (
    await pool.query<object>(
      `select count(*)::int as jobs, count(distinct xmin::text)::int as commits from leasehold.job_state where queue = 'i'`,
    )
  ).rows[0];

test('enqueue with a list adds 100,000 jobs over HTTP in one commit, also if the response is lost', async () => {
  app.http.endpoint.faults.next({ kind: 'drop_after_commit' }, { match: /enqueue_batch/ });
  const added = await overHttp.enqueue(times(MOST, (at) => item.job(at)));
  expect(await countCommits()).toEqual({ jobs: MOST, commits: 1 });
  expect((await app.call('GET', `/v1/jobs/${added.at(-1)?.id}`)).body['payload']).toBe(MOST - 1);
});

test('a list of more than 10 MiB fits into one request to Neon', async () => {
  const tags = ['.'.repeat(100)];
  await overHttp.enqueue(times(MOST, (at) => item.job(at, { tags })));
  expect(await countCommits()).toEqual({ jobs: MOST, commits: 1 });
});

test('enqueue with a list adds 100,000 jobs with keys, and a later job comes after them', async () => {
  await overTcp.enqueue(
    times(MOST, (at) => item.job(at, { uniqueKey: `${at}`, orderingKey: 'k' })),
  );
  const { id } = await overTcp.enqueue(item, 0, { orderingKey: 'k' });
  const { rows } = await pool.query(
    'select job_id from leasehold.job_state order by key_seq offset $1',
    [MOST],
  );
  expect(rows).toEqual([{ job_id: id }]);
});

test('publish with a list publishes 100,000 events in one commit', async () => {
  expect(await overTcp.publish(times(MOST, (at) => happened.event(at)))).toHaveLength(MOST);
  expect(await countCommits()).toEqual({ jobs: MOST, commits: 1 });
});

test('a job spawns 100,000 children, and joins their results', async () => {
  const job = await overTcp.enqueue(parent);
  await overTcp.runDue();
  expect(await countCommits()).toEqual({ jobs: MOST, commits: 1 });
  // Running the children would take too long, so only their parent's records say that they have succeeded.
  breaksInvariant('children_match');
  await pool.query(
    `update leasehold.children set state = 'succeeded', result = to_jsonb(position)`,
  );
  await overTcp.reschedule(job.id, { runAt: new Date(0) });
  await overTcp.runDue();
  expect(await overTcp.result(job)).toBe(MOST);
});

test('too many jobs get an error that names the limit', async () => {
  const one = item.job(0);
  await expect(overHttp.enqueue(Array(100_001).fill(one))).rejects.toThrow(
    'jobs: one call accepts at most 100,000, not 100001. Split them into several calls.',
  );
});
