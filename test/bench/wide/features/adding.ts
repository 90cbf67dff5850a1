import assert from 'node:assert/strict';
import { defineJob, unchecked } from '../../../../functions/package/index.ts';
import { runOnce } from '../../../../functions/package/testing.ts';
import type { EnqueueOptions } from '../../../../shared/jobs/options.ts';
import { each, range } from '../feature.ts';
import type { Feature, Peer, Shape } from '../feature.ts';
import { addRows, countRows, items, plain, toRows } from '../jobs.ts';
import { pgBoss, plainSql, RECORD } from '../peers.ts';

const countJobs = countRows('leasehold.jobs');
const bossInsert = pgBoss(
  'created',
  (boss, round) => () =>
    boss.insert(
      'plain',
      items(round).map((data) => ({ data })),
    ),
);
const sqlUpsert = plainSql(async ({ sql, ...shape }) => {
  const added = await sql(
    `with changed as (
       insert into jobs (key, payload) select item ->> 'index', item from jsonb_array_elements($1) item
       on conflict (key) where key is not null do update set payload = excluded.payload returning id, state
     ) ${RECORD} returning job_id`,
    [JSON.stringify(items(shape))],
  );
  return added.length;
});

const ownKey = (index: number): string => `key-${index}`;
const sharedKey = (index: number, { keys }: Shape): string => `key-${index % keys}`;

export const ADDING: readonly Feature[] = [
  {
    name: 'add-one',
    size: 30,
    code: (round) => each(items(round), (item) => round.jobs.enqueue(plain, item)),
    http: (round) => each(items(round), (item) => round.client.enqueue('plain', item)),
    sql: (round) =>
      each(items(round), (item) =>
        round.sql(`select from leasehold.enqueue(leasehold.new_job_id(), 'plain', 'plain', $1)`, [
          item,
        ]),
      ),
    cli: (round) =>
      each(items(round), (item) => round.cli(['enqueue', 'plain', JSON.stringify(item)])),
    mcp: (round) =>
      each(items(round), (payload) =>
        round.mcp('enqueue', { type: 'plain', payload, idempotency_key: crypto.randomUUID() }),
      ),
    count: countJobs,
    peer: pgBoss(
      'created',
      (boss, round) => () => each(items(round), (item) => boss.send('plain', item)),
    ),
  },
  {
    name: 'add-in-transaction',
    size: 30,
    code: ({ jobs, pool, ...shape }) =>
      jobs.transaction(pool, (tx) =>
        each(items(shape), (item) => jobs.enqueue(plain, item, { tx })),
      ),
    count: countJobs,
    peer: pgBoss(
      'created',
      (boss, round) => () => each(items(round), (item) => boss.send('plain', item)),
    ),
  },
  list('add-list', bossInsert, ownKey, () => [{}, {}]),
  list('add-tagged', bossInsert, ownKey, (key) => [{ tags: ['all', key] }, { tags: ['all', key] }]),
  list('add-dedup-keys', sqlUpsert, ownKey, (key) => [{ dedupKey: key }, { dedup_key: key }]),
  list('add-unique-keys', sqlUpsert, ownKey, (key) => [{ uniqueKey: key }, { unique_key: key }]),
  list('add-ordering-keys', sqlUpsert, ownKey, (key) => [
    { orderingKey: key },
    { ordering_key: key },
  ]),
  list('add-replacing', sqlUpsert, sharedKey, (key) => [
    { dedupKey: key, onDuplicate: 'replace' },
    { dedup_key: key, on_duplicate: 'replace' },
  ]),
  list('add-debounced', sqlUpsert, sharedKey, (key) => [
    { debounce: { key, wait: '1 min' } },
    { debounce_key: key, debounce_seconds: 60 },
  ]),
  {
    name: 'add-longest-list',
    size: 10_000,
    code: (round) => round.jobs.enqueue(items(round).map((item) => plain.job(item))),
    count: countJobs,
    peer: bossInsert,
  },
  refusal('refuse-long-list', 100_000, 100_000, 1),
  refusal('refuse-large-list', 500, 400, 100_000),
];

/** @param options the same options for code, and for HTTP and SQL */
function list(
  name: string,
  peer: Peer,
  toKey: typeof sharedKey,
  options: (key: string) => readonly [EnqueueOptions, object],
): Feature {
  const requests = (shape: Shape) =>
    items(shape).map((item) => plain.job(item, options(toKey(item.index, shape))[0]));
  const rows = (shape: Shape) => toRows(shape, (index) => options(toKey(index, shape))[1]);
  const parent = defineJob({
    type: 'parent',
    schema: unchecked<Shape>(),
    run: async ({ payload }, ctx) => (await ctx.enqueue(requests(payload))).length,
  });
  return {
    name,
    size: 250,
    code: (round) => round.jobs.enqueue(requests(round)),
    http: (round) => round.api.enqueueJobs({ jobs: rows(round) }),
    sql: (round) => addRows(round, rows(round)),
    cli: (round) => round.cli(['api', 'enqueue-jobs', '--body', '-'], { jobs: rows(round) }),
    kit: async ({ n, keys, text }) => (await runOnce(parent, { n, keys, text })).result,
    count: countJobs,
    peer,
  };
}

/** A list that has `n` jobs more than could fit, each with a payload of `bytes`. */
function refusal(name: string, size: number, fitting: number, bytes: number): Feature {
  return {
    name,
    size,
    code: async (round) => {
      const request = plain.job({ index: 0, text: 'x'.repeat(bytes) });
      const requests = range(fitting + round.n).map(() => request);
      await assert.rejects(round.jobs.enqueue(requests), { code: 'invalid_request' });
      assert.equal(await countJobs(round), 0);
      return round.n;
    },
  };
}
