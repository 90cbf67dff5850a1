/** Tests of routines that only other routines call. */
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { QueueDocument } from '../../../../shared/queues/schemas.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, expireLease } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

/** Returns the first value of the first row. */
async function value(text: string, values: unknown[] = []): Promise<unknown> {
  return (await db.select(text, ...values))[0];
}

describe('leasehold.key_lock_id', () => {
  test('differs by kind, queue and key, even if their joined text is the same', async () => {
    const ids = await Promise.all(
      [
        ['ordering', 'ab', 'c'],
        ['ordering', 'a', 'bc'],
        ['dedup', 'ab', 'c'],
        ['ordering', '2:ab', 'c'],
      ].map((of) => value('select leasehold.key_lock_id($1, $2, $3)::text', of)),
    );
    expect(new Set(ids).size).toBe(4);
    expect(
      await value('select leasehold.key_lock_id($1, $2, $3)::text', ['dedup', 'ab', 'c']),
    ).toBe(ids[2]);
  });
});

describe('leasehold.name_problem, tags_problem, and the rules of settings', () => {
  test('return the field and its rule, or null', async () => {
    expect(await value(`select leasehold.name_problem('queue', 'emails')`)).toBeNull();
    expect(await value(`select leasehold.name_problem('queue', null)`)).toMatch(
      /^queue: must be 1 to 128/,
    );
    expect(await value(`select leasehold.tags_problem('["a", "b"]')`)).toBeNull();
    expect(await value(`select leasehold.tags_problem('"a"')`)).toMatch(/^tags: must be an array/);
    expect(await value(`select leasehold.tags_problem('[1]')`)).toMatch(
      /^tags: each tag must be a string/,
    );
    const tags = JSON.stringify(Array.from({ length: 21 }, (_, i) => `t${i}`));
    expect(await value('select leasehold.tags_problem($1)', [tags])).toMatch(/at most 20/);
    expect(
      await value('select leasehold.tags_problem($1)', [JSON.stringify(['t'.repeat(101)])]),
    ).toMatch(/1 to 100/);
  });

  test('leasehold.check_new_jobs names the first invalid job of a batch', async () => {
    const jobs = `jsonb_agg(jsonb_build_object('id', leasehold.new_job_id(), 'queue', q, 'type', 't'))`;
    await expect(
      value(
        `select leasehold.check_new_jobs(${jobs}, now()) from unnest(array['a', 'z ', 'a', ' b', 'z ']) q`,
      ),
    ).rejects.toThrow('jobs[1].queue');
  });

  test.each([
    ['{"weight": 0}', /^weight: must be a whole number between 1 and 100$/],
    ['{"weight": 1.5}', /^weight: must be a whole number/],
    ['{"weight": "5"}', /^weight: must be a whole number/],
    ['{"weight": null}', /^weight: cannot be null$/],
    ['{"key_mode": "random"}', /^key_mode: must be ordered or fair$/],
    ['{"key_after_death": "explode"}', /^key_after_death: must be block or continue$/],
    ['{"on_exhausted": "explode"}', /^on_exhausted: must be dead or escalate$/],
    ['{"escalate_after": 0}', /^escalate_after: must be a whole number between 1 and 100$/],
    ['{"max_snoozes": 0}', /^max_snoozes: must be a whole number between 1 and 100000$/],
    ['{"escalate_after": null}', /^escalate_after: cannot be null$/],
    ['{"delivery": 1}', /^delivery: must be handler or pull$/],
    ['{"paused_at": null}', /^paused_at: /],
    ['{"name": "other"}', /^name: is not a queue setting$/],
    ['[]', /^settings: must be an object$/],
  ])('settings %s are refused', async (settings, rule) => {
    await expect(
      db.pool.query('select leasehold.configure_queue($1, $2)', ['bad', settings]),
    ).rejects.toMatchObject({
      code: 'LH001',
      message: expect.stringMatching(rule) as string,
    });
    expect(await callValue(db.sql, 'queue_document', { queue: 'bad' })).toBeNull();
  });
});

test.each([
  ['0190d1a8-7c1e-7cc3-98c4-dc0c0c07398f', true],
  ['0190D1A8-7C1E-7CC3-98C4-DC0C0C07398F', true],
  ['0190d1a87c1e7cc398c4dc0c0c07398f', false],
  ['order 7', false],
  [null, null],
])('leasehold.is_uuid(%s) is %s', async (text, expected) => {
  expect(await value('select leasehold.is_uuid($1)', [text])).toBe(expected);
});

test.each([
  [
    `enqueue(leasehold.new_job_id(), 'q', 't', '1', p_on_duplicate => 'merge')`,
    'on_duplicate: must be return or replace',
  ],
  [`retry('["x"]', 'r', 'a')`, 'job_ids: each id must be a UUID'],
  [`retry('"x"', 'r', 'a')`, 'job_ids: must be an array'],
  [`cancel_dead(jsonb_build_array(gen_random_uuid()), null, 'a')`, 'reason: '],
  [`cancel_dead(jsonb_build_array(gen_random_uuid()), 'r', null)`, 'actor: '],
])('leasehold.%s names the field that is wrong', async (call, problem) => {
  await expect(db.pool.query(`select leasehold.${call}`)).rejects.toThrow(problem);
});

describe('leasehold.take_lease and leasehold.ended_attempt', () => {
  test.each([undefined, 'A'])(
    'lock the row only for the owner of a valid lease (ordering key %s)',
    async (orderingKey) => {
      const queue = `take ${orderingKey}`;
      const jobId = await addJob(db.sql, {
        queue,
        ...(orderingKey && { ordering_key: orderingKey }),
      });
      const job = await claimJob(db.sql, queue);
      const take = 'select (leasehold.take_lease($1, $2, $3, array[0::smallint])).job_id';
      const client = await db.pool.connect();
      try {
        await client.query('begin');
        expect((await client.query(take, [jobId, job.owner, job.fencing_token])).rows).toEqual([
          { job_id: jobId },
        ]);
        const free = `select 1 from leasehold.job_state where job_id = $1 for update skip locked`;
        expect((await db.pool.query(free, [jobId])).rows).toEqual([]);
        await client.query('commit');
      } finally {
        client.release();
      }
      expect(await value(take, [jobId, 'someone else', job.fencing_token])).toBeNull();
      expect(await value(take, [jobId, job.owner, '9'])).toBeNull();
      const ended = `select next_state from leasehold.ended_attempt($1, $2, $3, 'succeeded')`;
      expect(await value(ended, [jobId, job.owner, job.fencing_token])).toBeUndefined();
      await callRow(db.sql, 'complete', job);
      expect(await value(ended, [jobId, job.owner, job.fencing_token])).toBe('succeeded');
      expect(await value(take, [jobId, job.owner, job.fencing_token])).toBeNull();
    },
  );

  test('an expired lease is not accepted', async () => {
    const jobId = await addJob(db.sql, { queue: 'take expired' });
    const job = await claimJob(db.sql, 'take expired');
    await expireLease(db.pool, jobId);
    expect(
      await value('select (leasehold.take_lease($1, $2, $3, array[0::smallint])).job_id', [
        jobId,
        job.owner,
        job.fencing_token,
      ]),
    ).toBeNull();
  });
});

describe('leasehold.unpark', () => {
  test('frees as many jobs as the key has room for, and returns their number', async () => {
    for (let i = 0; i < 4; i += 1) await addJob(db.sql, { queue: 'unpark', ordering_key: 'A' });
    const unpark = `select released from leasehold.unpark('unpark', '{A}', 'test')`;
    expect(await value(unpark)).toBe(0);
    await callValue(db.sql, 'configure_queue', {
      queue: 'unpark',
      settings: { key_concurrency: 3 },
      actor: 'test',
    });
    expect(await value(unpark)).toBe(2);
    expect(await value(unpark)).toBe(0);
    expect(await value(`select released from leasehold.unpark('unpark', '{nobody}', 'test')`)).toBe(
      0,
    );
  });
});

describe('leasehold.starts_left', () => {
  const startsLeft = (queue: string) =>
    value('select leasehold.starts_left(q) from leasehold.queues q where q.name = $1', [queue]);

  test('null without limits, else the smallest number of jobs that may still start', async () => {
    await callValue(db.sql, 'configure_queue', { queue: 'left', settings: {}, actor: 'test' });
    expect(await startsLeft('left')).toBeNull();
    await callValue(db.sql, 'configure_queue', {
      queue: 'left',
      settings: { concurrency: 4, rate_limit_units: 3 },
      actor: 'test',
    });
    expect(await startsLeft('left')).toBe(3);
    await addJob(db.sql, { queue: 'left' });
    await claimJob(db.sql, 'left');
    expect(await startsLeft('left')).toBe(2);
    await callValue(db.sql, 'configure_queue', {
      queue: 'left',
      settings: { concurrency: 1 },
      actor: 'test',
    });
    expect(await startsLeft('left')).toBe(0);
  });
});

describe('leasehold.list_queues and leasehold.queue_document', () => {
  test('return the queues by name, in pages, with their settings', async () => {
    for (const queue of ['z1', 'z2', 'z3'])
      await callValue(db.sql, 'configure_queue', { queue, settings: { weight: 7 }, actor: 'test' });
    const names: string[] = [];
    let cursor: string | null = 'z';
    do {
      const page: { queues: QueueDocument[]; next_cursor: string | null } = await callValue(
        db.sql,
        'list_queues',
        {
          limit: 2,
          after: cursor,
        },
      );
      names.push(...page.queues.map((queue) => queue.name));
      expect(page.queues.every((queue) => queue.weight === 7 && queue.paused === null)).toBe(true);
      cursor = page.next_cursor;
    } while (cursor !== null);
    expect(names).toEqual(['z1', 'z2', 'z3']);
    for (const limit of [0, 201])
      await expect(callValue(db.sql, 'list_queues', { limit, after: null })).rejects.toThrow(
        /limit: must be/,
      );
  });
});

describe('leasehold.live_queues and is_served', () => {
  test('return each queue with live jobs once, in order', async () => {
    const before = await db.pool.query<{ queue: string }>(
      'select leasehold.live_queues() as queue',
    );
    await callValue(db.sql, 'configure_queue', {
      queue: 'live: none',
      settings: {},
      actor: 'test',
    });
    await addJob(db.sql, { queue: 'live: b' });
    await addJob(db.sql, { queue: 'live: a' });
    await addJob(db.sql, { queue: 'live: a' });
    const { rows } = await db.pool.query<{ queue: string }>(
      'select leasehold.live_queues() as queue',
    );
    const names = rows.map(({ queue }) => queue);
    expect(names).toHaveLength(before.rows.length + 2);
    expect(names.filter((name) => name.startsWith('live: '))).toEqual(['live: a', 'live: b']);
  });

  test.each([
    ['pull', null, false],
    ['handler', null, true],
    ['handler', '["other"]', false],
    [null, '["q"]', true],
  ])('delivery %s, served %s: %s', async (delivery, served, expected) => {
    expect(
      await value('select leasehold.is_served($1, $2, $3::jsonb)', ['q', delivery, served]),
    ).toBe(expected);
  });
});
