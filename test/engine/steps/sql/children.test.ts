import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { addJob, expireLease } from '../../../support/sql/lease-core.ts';
import { callStep, wakeParents } from '../../../support/sql/step-calls.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();
const scene = withQueue(db);

const outcomes = ({ result }: { result: string | null }): unknown => JSON.parse(result ?? 'null');

test('leasehold.job_span: unfinished children come first, and the others by how long they ran', async () => {
  const job = await scene.start();
  const { job_id } = job;
  await scene.spawn(job, [{}, {}, {}]);
  const [quick, slow] = [await scene.claim(), await scene.claim()];
  await db.pool.query(
    `update leasehold.job_state set started_at = started_at - interval '70 s' where job_id = $1`,
    [slow.job_id],
  );
  for (const child of [slow, quick]) await callSql(db.sql, 'complete', child);
  expect(
    await callSql(db.sql, 'list_children', { job_id, step: 'parts', order: 'slowest' }),
  ).toMatchObject([{ times: { duration_ms: null } }, { id: slow.job_id }, { id: quick.job_id }]);
  expect(
    await scene.value(`leasehold.get_job($1) -> 'duration_ms'`, slow.job_id),
  ).toBeGreaterThanOrEqual(70_000);
  expect(await callSql(db.sql, 'list_children', { job_id })).toEqual([]);
});

describe('leasehold.spawn', () => {
  test('a repeat gets the children of the first call', async () => {
    const job = await scene.start();
    const first = await scene.spawn(job, [{}, {}]);
    expect(await scene.spawn(job, [{}])).toEqual({ ...first, outcome: 'exists' });
    const children = await callSql(db.sql, 'list_children', { job_id: job.job_id, step: 'parts' });
    expect(children.map(({ id }) => id)).toEqual(outcomes(first));
    expect(
      await scene.value('select count(*)::int from leasehold.jobs where queue = $1', scene.queue),
    ).toBe(3);
    expect((await scene.claim()).origin).toEqual({
      parent_id: job.job_id,
      idempotency_key: expect.any(String) as string,
    });
  });

  test("the rerun of a child doesn't inherit its idempotency key", async () => {
    const job = await scene.start();
    await scene.spawn(job, [{}]);
    const child = await scene.claim();
    await callSql(db.sql, 'fail', {
      ...child,
      error: { code: 'no', message: 'No.' },
      class: 'permanent',
    });
    await callSql(db.sql, 'rerun', { job_id: child.job_id, actor: 'ada', reason: 'Fixed.' });
    expect((await scene.claim()).origin).toEqual({ parent_id: job.job_id });
  });

  test.each([
    [{ ordering_key: 'mine' }, /jobs\[1\].ordering_key: the parent or an ancestor has this key/],
    [{ dedup_key: 'k', on_duplicate: 'replace' }, /on_duplicate:/],
    [{ priority: 'soon' }, /priority:/],
  ])('with the invalid child %j, there is neither a step nor a child', async (child, problem) => {
    const job = await scene.start({ ordering_key: 'mine' });
    const before = await scene.snapshot(job);
    await expect(scene.spawn(job, [{}, child])).rejects.toThrow(problem);
    expect(await scene.snapshot(job)).toEqual(before);
  });

  test('the end of an iteration cancels its open calls, and no other child', async () => {
    const job = await scene.start();
    const addChild = async (name: string, { isCall = true } = {}) => {
      const child = { id: uuidv7(), queue: scene.queue, type: 'child', payload: {} };
      await callStep(db.sql, job, 'spawn', name, [child], isCall);
      return { ...job, job_id: child.id };
    };
    const children = [
      await addChild('copy/0/called'),
      await addChild('copy/0/spawned', { isCall: false }),
      await addChild('copyright'),
    ];
    await callStep(db.sql, job, 'next_iteration', 'copy', 1, '1');
    expect(await Promise.all(children.map((child) => scene.stateOf(child)))).toEqual([
      'cancelled',
      'queued',
      'queued',
    ]);
  });

  test('a plain step cannot be joined', async () => {
    const job = await scene.start();
    await scene.save(job, 'parts');
    await expect(scene.join(job)).rejects.toThrow(/no children were spawned/);
  });

  test('a join of no children is over at once', async () => {
    const job = await scene.start();
    await scene.spawn(job, []);
    expect(outcomes(await scene.join(job))).toEqual([]);
  });
});

describe('leasehold.end_links, leasehold.join_state and leasehold.wake_parents', () => {
  type Child = Awaited<ReturnType<typeof scene.claim>>;
  const ENDS: Record<string, (child: Child) => Promise<unknown>> = {
    completes: (child) => callRow(db.sql, 'complete', child),
    'completes in a batch': (child) =>
      callSql(db.sql, 'complete_batch', { ...child, reports: [child] }),
    fails: (child) => scene.kill(child),
    'is cancelled': async (child) => {
      await callValue(db.sql, 'cancel', { job_id: child.job_id, actor: 'tom' });
      await callRow(db.sql, 'release', child);
    },
    'is replaced': async (child) => {
      await callRow(db.sql, 'release', child);
      const job = {
        queue: scene.queue,
        type: 'child',
        dedup_key: 'k',
        on_duplicate: 'replace',
        delay_ms: 60_000,
      } as const;
      await addJob(db.sql, job);
      // The parent would await the app's job, but not that of a token.
      await addJob(db.sql, { ...job, by_token: true });
    },
    'loses its last lease': async (child) => {
      await expireLease(db.pool, child.job_id);
      await expect(scene.claim()).rejects.toThrow(/nothing was due/);
    },
  };

  test.each(Object.entries(ENDS))(
    'the parent continues when its last child %s',
    async (how, end) => {
      const parent = await scene.start();
      await scene.spawn(parent, [
        { priority: 'high' },
        { max_attempts: 1, ...(how === 'is replaced' && { dedup_key: 'k' }) },
      ]);
      await scene.join(parent);
      await callRow(db.sql, 'complete', { ...(await scene.claim()), result: 7 });
      const last = await scene.claim();
      expect(await scene.wakes()).toBe(false);
      await end(last);
      expect(await wakeParents(db.sql)).toEqual([scene.queue]);
      expect(outcomes(await scene.join(await scene.claim()))).toMatchObject([
        { state: 'succeeded', result: 7 },
        { id: last.job_id },
      ]);
    },
  );

  test('on_dead_child: fail ends the join at once, and a retry of the parent joins again', async () => {
    const [parent, first] = await scene.family();
    await scene.join(parent, 'fail');
    await scene.kill(first);
    await scene.wakes();
    const resumed = await scene.claim();
    const answer = await scene.join(resumed, 'fail');
    expect(answer.state).toBe('failed');
    expect(outcomes(answer)).toMatchObject([
      { id: first.job_id, state: 'dead', error: { code: 'broken' } },
    ]);
    await scene.kill(resumed);
    await scene.retry(first);
    await scene.claim();
    await scene.retry(parent);
    expect((await scene.join(await scene.claim(), 'fail')).outcome).toBe('suspended');
  });

  test('on_dead_child: wait lasts until a person has decided on the dead child', async () => {
    const [parent, first, second] = await scene.family();
    await scene.join(parent, 'wait');
    await scene.kill(first);
    await callRow(db.sql, 'complete', second);
    expect(await scene.wakes()).toBe(false);
    await callSql(db.sql, 'cancel_dead', { job_ids: [first.job_id], reason: 'r', actor: 'tom' });
    expect(await scene.wakes()).toBe(true);
  });

  test('a child that is retried before the join is decided is open again', async () => {
    const [parent, first, second] = await scene.family();
    await scene.kill(first);
    await callRow(db.sql, 'complete', second);
    await scene.retry(first);
    expect((await scene.join(parent)).outcome).toBe('suspended');
    await callRow(db.sql, 'complete', await scene.claim());
    expect(await scene.wakes()).toBe(true);
  });
});

describe('leasehold.link_children and leasehold.failed_child', () => {
  type Job = Awaited<ReturnType<typeof scene.claim>>;
  const complete = (job: Job, sql = db.sql) => callRow(sql, 'complete', { ...job, result: 7 });
  const joinAgain = async () => {
    expect(await scene.wakes()).toBe(true);
    return outcomes(await scene.join(await scene.claim()));
  };

  test('several parents wait for one duplicate', async () => {
    const other = await scene.start({ type: 'child', dedup_key: 'k' });
    for (const parent of [await scene.start(), await scene.start()]) {
      await scene.spawn(parent, [{ dedup_key: 'k' }]);
      expect((await scene.join(parent)).outcome).toBe('suspended');
    }
    await callSql(db.sql, 'complete_batch', { ...other, reports: [{ ...other, result: 7 }] });
    const joined = [{ id: other.job_id, state: 'succeeded', result: 7 }];
    expect([await joinAgain(), await joinAgain()]).toMatchObject([joined, joined]);
    expect(await scene.value(`leasehold.get_job($1) -> 'parent_id'`, other.job_id)).toBeNull();
  });

  test.each([
    ['succeeded', (job: Job) => complete(job), { result: 7 }],
    ['dead', (job: Job) => scene.kill(job), { error: { code: 'broken' } }],
  ])('a join gets the outcome of a duplicate that is %s already', async (state, end, more) => {
    const key = { type: 'child', unique_key: 'k' };
    await end(await scene.start(key));
    const parent = await scene.start();
    await scene.spawn(parent, [key]);
    expect(outcomes(await scene.join(parent))).toMatchObject([{ state, ...more }]);
  });

  test.each(['spawn', 'end'])(
    'a duplicate ends during the spawn, and the %s commits last',
    async (last) => {
      const key = { type: 'child', unique_key: 'k' };
      const [other, parent] = [await scene.start(key), await scene.start()];
      const end = (sql: Sql) => complete(other, sql);
      const spawn = async (sql: Sql) => {
        await scene.spawn(parent, [key], sql);
        expect((await scene.join(parent, 'continue', sql)).outcome).toBe('suspended');
      };
      await (last === 'end'
        ? scene.overlap(end, spawn, () => scene.wakes())
        : scene.overlap(spawn, end));
      expect(await joinAgain()).toMatchObject([{ state: 'succeeded', result: 7 }]);
    },
  );

  test.each(['an own child', 'a duplicate'])('a join follows %s that is replaced', async (kind) => {
    const parent = await scene.start();
    const child = { queue: scene.queue, type: 'child', dedup_key: 'k' };
    if (kind === 'a duplicate') await addJob(db.sql, child);
    const [id] = outcomes(await scene.spawn(parent, [child])) as string[];
    await scene.join(parent);
    await addJob(db.sql, { ...child, on_duplicate: 'replace' });
    await addJob(db.sql, { ...child, on_duplicate: 'replace' });
    await scene.wakes();
    await complete(await scene.claim());
    expect(await joinAgain()).toMatchObject([{ id, state: 'succeeded', result: 7 }]);
  });

  test('a join fails for a duplicate that is the job itself, or its replacement', async () => {
    for (const dedup_key of ['kept', 'replaced']) {
      const job = await scene.start({ type: 'child', dedup_key });
      if (dedup_key === 'replaced')
        await addJob(db.sql, {
          queue: scene.queue,
          type: 'child',
          dedup_key,
          on_duplicate: 'replace',
        });
      await scene.spawn(job, [{ dedup_key }]);
      expect((await scene.join(job)).state).toBe('failed');
    }
  });

  test('a join fails for a duplicate that is an ancestor, whose own join goes on', async () => {
    const root = await scene.start({ type: 'child', dedup_key: 'k' });
    await scene.spawn(root, [{}]);
    await scene.spawn(await scene.claim(), [{}]);
    const grandchild = await scene.claim();
    await scene.spawn(grandchild, [{ delay_ms: 60_000 }, { dedup_key: 'k' }]);
    const joined = await scene.join(grandchild);
    expect([joined.state, outcomes(joined)]).toMatchObject(['failed', [{ id: root.job_id }]]);
    expect((await scene.join(root)).outcome).toBe('suspended');
  });

  test('two jobs that spawn each other at the same time neither deadlock nor hang', async () => {
    const [a, b] = [
      await scene.start({ type: 'child', dedup_key: 'a' }),
      await scene.start({ type: 'child', dedup_key: 'b' }),
    ];
    await scene.overlap(
      (sql) => scene.spawn(a, [{ dedup_key: 'b' }], sql),
      (sql) => scene.spawn(b, [{ dedup_key: 'a' }], sql),
    );
    expect((await scene.join(a)).state).toBe('failed');
  });
});

test('retention keeps the result of a child for its parent, and deletes all records with the parent', async () => {
  const [parent, first, second] = await scene.family();
  const remove = (jobId: string) => scene.value('leasehold.remove_jobs(array[$1::uuid])', jobId);
  for (const child of [first, second]) {
    await callRow(db.sql, 'complete', { ...child, result: 7 });
    expect(await remove(child.job_id)).toBe(1);
  }
  expect(outcomes(await scene.join(parent))).toMatchObject([{ result: 7 }, { result: 7 }]);
  await scene.signal(parent);
  await callRow(db.sql, 'complete', parent);
  await remove(parent.job_id);
  await scene.wakes();
  const isLeft = `$1 in (select job_id from leasehold.steps union select job_id from leasehold.signals
    union select parent_id from leasehold.children union select job_id from leasehold.jobs_to_wake)`;
  expect(await scene.value(isLeft, parent.job_id)).toBe(false);
});

test('a grandchild cannot have the ordering key of a grandparent that may wait for it', async () => {
  await scene.spawn(await scene.start({ ordering_key: 'a' }), [{ ordering_key: 'b' }]);
  const child = await scene.claim();
  await expect(scene.spawn(child, [{}, { ordering_key: 'a' }])).rejects.toThrow(
    /jobs\[1\].ordering_key: .* could never start; use another key/,
  );
  await scene.spawn(child, [{}, { queue: 'other', ordering_key: 'a' }]);
  // Once the job between them has ended, nothing waits for the later generations.
  await callRow(db.sql, 'complete', child);
  expect((await scene.spawn(await scene.claim(), [{ ordering_key: 'a' }])).outcome).toBe('saved');
});

test('a join ignores the dead and the open children of another spawn', async () => {
  const parent = await scene.start();
  const others = [1, 2].map(() => ({
    id: uuidv7(),
    queue: scene.queue,
    type: 'child',
    payload: {},
  }));
  await scene.call('spawn', parent, 'others', others);
  await scene.kill(await scene.claim());
  await scene.spawn(parent, []);
  expect(await scene.join(parent, 'fail')).toMatchObject({ state: 'done', result: '[]' });
});

test('on_dead_child: fail also ends the join for a cancelled child', async () => {
  const parent = await scene.start();
  const [id] = outcomes(await scene.spawn(parent, [{}, {}])) as [string];
  await callValue(db.sql, 'cancel', { job_id: id, actor: 'tom' });
  expect((await scene.join(parent, 'fail')).state).toBe('failed');
});

test('a called child outlives its caller if another job awaits it too', async () => {
  const [caller, other] = [await scene.start(), await scene.start()];
  const children = ['shared', 'own'].map((dedup_key) => ({
    id: uuidv7(),
    queue: scene.queue,
    type: 'child',
    payload: {},
    dedup_key,
  }));
  await scene.call('spawn', caller, 'parts', children, true);
  await scene.spawn(other, [{ dedup_key: 'shared' }]);
  await callRow(db.sql, 'complete', caller);
  expect(await db.select('select job_id from leasehold.jobs_to_cancel')).toEqual([children[1]?.id]);
});
