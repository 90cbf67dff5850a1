/** `leasehold.add_jobs_with_keys` stores the jobs of a list together where it can, and nobody can tell from the result. */
import fc from 'fast-check';
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { advanceAllClocks } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { claimJob, newJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase({ clock: 'running' });

const HOUR = 3600;
const error = { code: 'timeout', message: 'No answer.' };
const sometimes = <Value>(...values: Value[]) =>
  fc.oneof({ arbitrary: fc.constant(undefined), weight: 2 }, fc.constantFrom(...values));

/** The debounce key "a" and the dedup key "t:a" are the same key. */
const KEYS = ['a', 'b', 'c', 'd', 'e', 'f'];
const key = fc.constantFrom(...KEYS);
const anyJob = fc
  .tuple(
    fc.oneof(
      fc.constant({}),
      fc.record({ dedup_key: key.map((name) => `t:${name}`), on_duplicate: sometimes('replace') }),
      fc.record({
        debounce_key: key,
        debounce_seconds: fc.constantFrom(HOUR, 2 * HOUR),
        max_wait_seconds: sometimes(2 * HOUR, 3 * HOUR),
      }),
    ),
    fc.record({
      queue: fc.constantFrom('p', 'p', 'q'),
      unique_key: sometimes(...KEYS),
      ordering_key: sometimes('A', 'B'),
      priority: sometimes('high'),
      delay_ms: sometimes(0, 5 * HOUR * 1000),
      isThrottled: sometimes(true),
      // The first three values give a job of another type, a job that is sent twice, and an id that belongs to another job.
      oddity: fc.noBias(fc.nat(39)),
      other: fc.nat(),
    }),
  )
  .map(([keys, options]) => ({ ...keys, ...options }));

/** Each of these takes the only due job of a queue to a state. */
const STATES: Record<string, (queue: string, job_id: string) => Promise<unknown>> = {
  running: (queue) => claim(queue),
  succeeded: async (queue) => callRow(db.sql, 'complete', await claim(queue)),
  dead: async (queue) =>
    callRow(db.sql, 'fail', { ...(await claim(queue)), error, class: 'permanent' }),
  escalated: async (queue) =>
    callRow(db.sql, 'escalate', { ...(await claim(queue)), question: 'Help?' }),
  snoozed: async (queue) =>
    callRow(db.sql, 'snooze', { ...(await claim(queue)), delay_ms: HOUR * 1000 }),
  'half done': async (queue) => {
    const lease = await claim(queue);
    await callRow(db.sql, 'save_step', { ...lease, name: 'one', state: 'done' });
    await callRow(db.sql, 'snooze', { ...lease, delay_ms: HOUR * 1000 });
  },
  cancelled: (_, job_id) => callValue(db.sql, 'cancel', { job_id, actor: 'test' }),
  'being cancelled': async (queue, job_id) => {
    await claim(queue);
    await callValue(db.sql, 'cancel', { job_id, actor: 'test' });
  },
};

const anyCase = fc.record({
  states: fc.array(fc.constantFrom(...Object.keys(STATES)), { maxLength: 3 }),
  waiting: fc.array(anyJob, { maxLength: 3 }),
  isLate: fc.boolean(),
  list: fc.array(anyJob, { minLength: 2, maxLength: 12, size: 'max' }),
  level: fc.constantFrom('read committed', 'repeatable read'),
});

test('a list has the same result as adding its jobs one by one', { tags: 'slow' }, async () => {
  await fc.assert(
    fc.asyncProperty(anyCase, async ({ states, waiting, isLate, list, level }) => {
      const prefix = uuidv7();
      const sent: object[] = [];
      const toJob = ({ queue, isThrottled, oddity, other, ...options }: (typeof list)[number]) => {
        const earlier = sent[other % sent.length];
        const job =
          earlier && (oddity === 1 || oddity === 2)
            ? { ...earlier, payload: oddity === 2 ? 'changed' : undefined }
            : {
                ...options,
                id: uuidv7(),
                queue: prefix + queue,
                type: oddity === 0 ? 'u' : 't',
                unique_key: options.unique_key && prefix + options.unique_key,
                limits: isThrottled && [{ key_id: `${prefix}:`, cost: 1 }],
              };
        sent.push(job);
        return job;
      };
      // The limit has no room. If it had, a single job would take it at once, whereas a list's jobs compete for it at the commit.
      await db.pool.query(
        `insert into leasehold.limit_keys (id, paused_until) values ($1, now() + '1 day')`,
        [`${prefix}:`],
      );
      for (const [at, state] of states.entries()) {
        const job = {
          id: uuidv7(),
          queue: `${prefix}p`,
          type: 't',
          dedup_key: `t:${KEYS[at]}`,
          unique_key: prefix + KEYS[at + 1],
        };
        sent.push(job);
        await add(db.pool, [job]);
        await STATES[state]?.(job.queue, job.id);
      }
      for (const [at, job] of waiting.entries())
        await add(db.pool, [
          { ...toJob({ ...job, oddity: -1 }), ...(at === 0 && { expires_in_seconds: HOUR / 2 }) },
        ]);
      if (isLate) await advanceAllClocks(db.pool, '4 h');

      const jobs = list.map(toJob);
      expect(await tryAdding([jobs], prefix, level)).toEqual(
        await tryAdding(
          jobs.map((job) => [job]),
          prefix,
          level,
        ),
      );
    }),
    { numRuns: 40 },
  );
});

test('a throttled job that is twice in a list without keys gets in line once', async () => {
  const job = { ...newJob(), limits: [{ key_id: 'api:', cost: 1 }] };
  expect(await add(db.pool, [job, job])).toMatchObject([
    { outcome: 'created' },
    { outcome: 'exists' },
  ]);
});

test('concurrent lists with the same keys in opposite orders add each job once', async () => {
  const keys = Array.from({ length: 30 }, (_, n) =>
    n % 2 === 0 ? { dedup_key: `${n}` } : { unique_key: `${n}` },
  );
  const orders = [keys, keys.toReversed(), keys, keys.toReversed()];
  const rows = (await Promise.all(orders.map((order) => add(db.pool, order.map(newJob))))).flat();
  expect(rows.filter(({ outcome }) => outcome === 'created')).toHaveLength(keys.length);
  expect(new Set(rows.map(({ job_id }) => job_id)).size).toBe(keys.length);
});

test.each([
  ['dedup_key', 0],
  ['dedup_key', 16],
  ['unique_key', 0],
  ['unique_key', 16],
])(
  'a list fails to serialize if a %s was taken after its snapshot, following %i other calls',
  (field, calls) =>
    rolledBack('repeatable read', async (client) => {
      const withKey = (value: string) => newJob({ [field]: value });
      for (let n = 0; n <= calls; n += 1)
        expect(await add(client, [withKey(`${n}`)])).toMatchObject([{ outcome: 'created' }]);
      const taken = uuidv7();
      await add(db.pool, [withKey(taken)]);
      await expect(add(client, [withKey('free'), withKey(taken)])).rejects.toMatchObject({
        code: '40001',
      });
    }),
);

function claim(queue: string) {
  return claimJob(db.sql, queue, 'worker', 600);
}

async function add(client: pg.Pool | pg.PoolClient, jobs: readonly object[]) {
  const { rows } = await client.query<{ job_id: string; outcome: string }>(
    `select * from leasehold.enqueue_batch($1, 'test')`,
    [JSON.stringify(jobs)],
  );
  return rows;
}

async function rolledBack<Value>(
  level: string,
  run: (client: pg.PoolClient) => Promise<Value>,
): Promise<Value> {
  const client = await db.pool.connect();
  try {
    await client.query(`begin isolation level ${level}`);
    return await run(client);
  } finally {
    await client.query('rollback');
    client.release();
  }
}

/**
 * All that is stored about the jobs of some queues. Numbers that come from a sequence are replaced by their order. The event
 * "throttled" is left out, because it depends on how long the calls took.
 */
const STORED = `
  select to_jsonb(j) - 'key_seq' as job, to_jsonb(s) - 'key_seq' as state, t.key_id as waits_for_limit,
    rank() over (order by j.key_seq) as key_order, rank() over (order by t.place) as limit_order,
    rank() over (order by case when j.debounce_until is null then j.run_at end) as due_order,
    array(select jsonb_build_array(e.type, e.actor, e.details) from leasehold.job_events e
      where e.job_id = j.id and e.type <> 'throttled' order by e.id) as history
  from leasehold.jobs j
  left join leasehold.job_state s on s.job_id = j.id
  left join leasehold.tickets t on t.job_id = j.id
  where starts_with(j.queue, $1)
  order by j.id`;

/** Adds the lists and rolls back. Returns the answers and rows, with times in hours from now, or else the error. */
function tryAdding(lists: readonly object[][], prefix: string, level: string): Promise<unknown> {
  return rolledBack(level, async (client) => {
    const answers: object[] = [];
    try {
      for (const list of lists) answers.push(...(await add(client, list)));
    } catch (thrown) {
      const { code, message } = thrown as pg.DatabaseError;
      if (!code?.startsWith('LH')) throw thrown;
      return { code, message: message.replace('jobs[0]', `jobs[${answers.length}]`) };
    }
    await client.query('set constraints all immediate');
    const { rows } = await client.query(STORED, [prefix]);
    const now = Number(
      (await client.query<{ now: Date }>('select clock_timestamp() as now')).rows[0]?.now,
    );
    const toHours = (time: string) =>
      `${Math.round(((Date.parse(time) - now) / 1000 / HOUR) * 2) / 2} h`;
    return JSON.parse(
      JSON.stringify({ answers, rows }).replaceAll(/\d{4}-\d\d-\d\dT[^"]+/g, toHours),
    ) as unknown;
  });
}
