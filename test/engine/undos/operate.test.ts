/** What operators, retention and health do with a saga. */
// @module-tag slow
import { describe, expect, test, vi } from 'vitest';

import type { JobContext } from '../../../functions/package/index.ts';
import { describeProblem, readProblems } from '../../../shared/health/problems.ts';
import { withCli } from '../../support/with-cli.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { userWith } from '../../support/database.ts';
import { useSagaApp, refuse, timeOut } from './support/saga-app.ts';

const fixture = await useSagaApp({ changesSchema: true });
const { app, jobs, pool, scripts, start, run, book, issue, saga, child, unbook, blind, stateOf } =
  fixture;
const cli = await withCli(app);

const SKIP = { skipUndos: true, reason: 'Refunded by phone.' };
const wait = (ctx: JobContext) => ctx.waitFor('go');
const trip =
  (then: (ctx: JobContext) => unknown = wait) =>
  async (ctx: JobContext) => {
    await book(ctx, 'a');
    await book(ctx, 'b');
    await then(ctx);
  };
const undosOf = async (id: string) => (await jobs.get(id))?.undos ?? [];
const statesOf = async (id: string) => (await undosOf(id)).map(({ state }) => state).join(' ');
const undoJobOf = async (id: string) =>
  (await undosOf(id)).find((undo) => undo.undoJobId)?.undoJobId ?? '';
const eventsOf = async (id: string, type: string) =>
  (await cli.client.api.getJobHistory({ id }))?.events
    .filter((event) => event.type === type)
    .map(({ details }) => details);
const problemsOf = async (kind: string) =>
  (await readProblems(app.database.sql)).problems
    .filter((one) => one.kind === kind)
    .map((one) => describeProblem(one, Date.now()));
const retain = () => pool.query('select leasehold.retain(1000, 24)');
const post = (path: string, body: object, scope = 'operate') =>
  app.call('POST', `/v1/${path}`, { body, scope });
async function claim(job_id: string) {
  const { body } = await post(
    'claims',
    { job_id, as_person: true, claim_id: crypto.randomUUID() },
    'human',
  );
  const [lease] = body['jobs'] as { fencing_token: string }[];
  return { fencing_token: lease?.fencing_token };
}
async function queryAs(role: string, text: string, values: unknown[] = []) {
  const client = await pool.connect();
  try {
    await client.query(`set session authorization ${await userWith(pool, role)}`);
    return await client.query(text, values);
  } finally {
    client.release(true);
  }
}
/** Returns a saga whose pivot may have happened, and was cut short by a cancel. */
async function startQuestion() {
  const id = await start(trip((ctx) => issue(ctx, timeOut)));
  await jobs.cancel(id);
  await run();
  expect(await statesOf(id)).toBe('owed owed asked');
  return id;
}

test('a step costs one statement, and its undo one more', async () => {
  scripts.saga = async (ctx) => {
    await ctx.step('plain', () => 1);
    await book(ctx, 'a');
    await ctx.step('later', () => 1);
  };
  await jobs.enqueue(saga);
  const { sql } = app.deps();
  const query = vi.fn<typeof sql.query>(sql.query.bind(sql));
  await fixture.work('saga', { sql: { ...sql, query } as typeof sql });
  const called = query.mock.calls.map(([text]) => /leasehold\.(\w+)/.exec(text)?.[1]);
  expect(called.join(' ')).toContain(
    'claim_as_app save_steps begin_undo save_steps save_steps complete',
  );
});

describe('a cancel', () => {
  const ways: Record<string, (id: string, options: object) => Promise<unknown>> = {
    'by id': (id, options) => jobs.cancel(id, options),
    'of a list': (id, options) => jobs.cancel([id], options),
    'by type': (_id, options) => jobs.cancelMany({ where: { type: saga } }, options),
    'of both parent and child': (_id, options) =>
      jobs.cancelMany({ where: { state: 'waiting' } }, options),
    'by the client': (id, options) => cli.client.cancel(id, options),
    'in a transaction': (id, options) =>
      jobs.transaction(pool, (tx) => jobs.cancel(id, { ...options, tx })),
  };
  for (const [way, cancel] of Object.entries(ways)) {
    const group = ['by id', 'by type'].includes(way) ? {} : { tags: 'slow' };
    describe.each([way])('%s', group, () => {
      test.each([
        ['counts its undos', {}, 3, ' -c -b -a'],
        ['can skip them', SKIP, 0, ''],
      ])('%s', async (_title, options, undos, undone) => {
        scripts.child = wait;
        const id = await start(trip((ctx) => book(ctx, 'c').then(() => ctx.call('leg', child))));
        expect(
          await jobs.cancelMany({ where: { type: saga } }, { ...options, dryRun: true }),
        ).toMatchObject({
          undos,
        });
        expect(await cancel(id, options)).toMatchObject({ undos });
        expect(await run()).toBe(`+a +b +c${undone}`);
        expect(await eventsOf(id, 'undos_skipped')).toMatchObject(
          undos ? [] : [{ reason: SKIP.reason }],
        );
      });
    });
  }

  test('names the pivot that the job has passed', async () => {
    const id = await start(
      trip((ctx) =>
        issue(ctx)
          .then(() => book(ctx, 'c'))
          .then(() => wait(ctx)),
      ),
    );
    expect(await statesOf(id)).toBe('dropped dropped passed held');
    expect((await fixture.stored(id))?.on_cancel).toEqual({ undos: 1, pivot: 'ticket' });
    expect((await cli.run(['cancel', id])).out).toContain(
      'starts 1 undo. The job is past its pivot step "ticket"',
    );
    expect(await eventsOf(id, 'cancelled')).toMatchObject([{ undos: 1, pivot: 'ticket' }]);
  });

  test('skips nothing without a reason, without the scope, or if it has no effect', async () => {
    const id = await start(trip(() => Promise.reject(new TypeError('A bug.'))));
    await expect(jobs.cancel(id, { skipUndos: true })).rejects.toThrow('reason');
    await jobs.cancel(id, { ...SKIP, unlessStarted: true });
    await jobs.cancel(id, { ...SKIP, state: 'dead' });
    await claim(id);
    expect(
      (await post('jobs/cancel', { job: id, skip_undos: true, reason: 'r' }, 'human')).status,
    ).toBe(403);
    await post('jobs/cancel', { job: id }, 'human');
    await jobs.cancel(id, SKIP);
    expect(await eventsOf(id, 'undos_skipped')).toEqual([]);
    expect(await run()).toBe('+a +b -b -a');
  });

  test.each([
    ['has ended', () => 1, [], ''],
    ['is dead, and leaves them running', refuse, ['--state', 'dead'], ' -b -a'],
  ])(
    'skips undos only in the spawned children that it ends, if the parent %s',
    async (_title, end, args, undone) => {
      scripts.child = trip();
      const id = await start((ctx) => ctx.spawn('all', [child.job()]).then(() => end()));
      await cli.run(['cancel', id, '--skip-undos', '--reason', 'r', ...args]);
      await jobs.cancelMany({ where: { type: child } });
      expect(await run()).toBe(`+a +b${undone}`);
    },
  );

  test(
    'stops the rollback of a dead saga, after the undo that has started',
    { tags: 'slow' },
    async () => {
      scripts.undo = refuse;
      const id = await start((ctx) => book(ctx, 'c').then(() => trip(refuse)(ctx)));
      await jobs.cancel(id, { ...SKIP, state: 'dead' });
      delete scripts.undo;
      await jobs.retry(await undoJobOf(id));
      expect(await run()).toBe('+c +a +b -b');
      expect(await statesOf(id)).toBe('skipped skipped undone');
    },
  );

  test('by filter or of a tree reaches no undo, and its queue cannot be deleted', async () => {
    const id = await start(async (ctx) => {
      await ctx.step('a', () => 'a', {
        undo: unbook.job(undefined, { tags: ['t'], delay: '1 min' }),
      });
      await wait(ctx);
    });
    expect((await app.call('DELETE', '/v1/queues/unbook')).status).toBe(403);
    await jobs.cancel(id);
    scripts.undo = refuse;
    for (const state of ['scheduled', 'dead'] as const) {
      await run('1 min');
      for (const filter of [{ type: unbook }, { queue: unbook }, { tag: 't' }]) {
        await jobs.cancelMany({ where: filter });
        await jobs.cancelMany({ where: { ...filter, state } });
      }
      await jobs.cancel(id);
      expect(await stateOf(await undoJobOf(id))).toBe(state);
    }
  });

  test('by filter reaches no question about a pivot', async () => {
    await startQuestion();
    for (const filter of [
      { queue: saga },
      { type: 'leasehold.question' },
      { state: 'escalated' as const },
    ])
      expect((await jobs.cancelMany({ where: filter })).count).toBe(0);
  });
});

describe('a person', () => {
  test('answers the question about a pivot', async () => {
    const id = await undoJobOf(await startQuestion());
    await post(`leases/${id}/complete`, { ...(await claim(id)), result: 'not happened' }, 'human');
    expect(await run()).toBe('+a +b +ticket -b -a');
  });

  test('wakes the dispatcher by resolving the pivot', async () => {
    const id = await startQuestion();
    await app.backgroundDone();
    app.launched.length = app.wakes.length = 0;
    await post(`jobs/${id}/resolve-step`, { name: 'ticket', happened: false });
    await app.backgroundDone();
    expect(app.launched.length + app.wakes.length).toBe(1);
  });

  const outcomes = [
    [{ happened: true, result: 'x' }, '-x', 'undone'],
    [{ happened: false }, '', 'not_needed'],
  ] as const;
  for (const [outcome, ledger, state] of outcomes) {
    const group = outcome.happened ? { tags: 'slow' } : {};
    test(
      `records the outcome ${JSON.stringify(outcome)} for an undo, which no worker role may touch`,
      group,
      async () => {
        const id = await start((ctx) =>
          ctx.step('x', timeOut, { undo: blind.job(), maxAttempts: 1 }),
        );
        const undo = await undoJobOf(id);
        await expect(
          queryAs('worker', `select leasehold.claim('blind', 'w', gen_random_uuid())`),
        ).rejects.toThrow('service role');
        await run('61 s');
        await expect(
          queryAs('worker', `select leasehold.complete($1, 'w', 1)`, [undo]),
        ).rejects.toThrow('service role');
        const lease = await claim(undo);
        expect(
          (await post(`jobs/${undo}/resolve-step`, { name: '/outcome', ...outcome }, 'human'))
            .status,
        ).toBe(200);
        await queryAs(
          'operator',
          `select leasehold.resolve_step($1, '/outcome', $2, '"x"', 'maria')`,
          [undo, outcome.happened],
        );
        await post(`leases/${undo}/send-back`, { ...lease, note: 'n' }, 'human');
        expect(await run()).toBe(ledger);
        expect(await statesOf(id)).toBe(state);
      },
    );
  }

  test('learns why a saga cannot run again', { tags: 'slow' }, async () => {
    const id = await start(
      trip(async (ctx) => {
        await ctx.step('x', timeOut, { undo: unbook.job(), maxAttempts: 1 }).catch(() => 0);
        throw new TypeError('A bug.');
      }),
    );
    for (const args of [['get'], ['retry', '--reason', 'r'], ['rerun', '--reason', 'r']]) {
      const { out, err } = await cli.run([...args, id]);
      expect(out + err).toContain('retry the undo if it is stuck');
    }
    const body = { ...(await claim(id)), from_step: 'a', note: 'n' };
    for (const code of ['undo_pending', 'not_undone']) {
      expect(await post(`leases/${id}/send-back`, body, 'human')).toMatchObject({
        status: 409,
        body: { code },
      });
      await run('61 s');
    }
  });
});

describe('health', { tags: 'slow' }, () => {
  test('names a dead undo, and what the next job of the key waits for', async () => {
    scripts.undo = refuse;
    const id = await start(trip(refuse), { orderingKey: 'k' });
    const next = await jobs.enqueue(saga, undefined, { orderingKey: 'k' });
    expect(await problemsOf('stuck_undo')).toEqual([
      '1 undo is dead in unbook, so a rollback is unfinished',
    ]);
    expect(await problemsOf('blocked_key')).toEqual([]);
    await jobs.cancel(id, { state: 'dead' });
    expect((await fixture.stored(next.id))?.wait_reason).toEqual({ cause: 'rollback', job_id: id });
    expect(
      (await pool.query(`select * from leasehold.blocked_keys('saga', null, 1)`)).rows,
    ).toMatchObject([{ blocked_by: id, blocked_by_state: 'cancelled' }]);
  });

  test('does not blame a rollback that is over for a blocked key', async () => {
    const id = await start((ctx) => book(ctx, 'a').then(refuse), { orderingKey: 'k' });
    const next = await jobs.enqueue(saga, undefined, { orderingKey: 'k' });
    expect((await fixture.stored(next.id))?.wait_reason).toEqual({
      cause: 'ordering_key',
      job_id: id,
      job_state: 'dead',
    });
  });

  test('names an undo that no worker takes', async () => {
    await jobs.cancel(await start(trip()));
    await pool.query('select leasehold.wake_parents()');
    expect(await problemsOf('stuck_undo')).toEqual([]);
    await advanceAllClocks(pool, '5 min');
    expect(await problemsOf('stuck_undo')).toEqual([
      expect.stringMatching(/^1 rollback has made no progress .* in unbook/),
    ]);
  });

  test(
    'names a rollback whose next undo cannot be added, which goes on after a repair',
    { tags: 'slow' },
    async () => {
      await jobs.cancel(await start(trip()));
      await pool.query(`update leasehold.undos set job = job || '{"run_at": "broken"}'`);
      await run('5 min');
      expect(await problemsOf('stuck_undo')).toEqual([
        expect.stringMatching(/no progress .* in saga/),
      ]);
      await pool.query(`update leasehold.undos set job = job - 'run_at'`);
      await retain();
      expect(await run()).toBe('+a +b -b -a');
      expect(await problemsOf('stuck_undo')).toEqual([]);
    },
  );
});

const ENDS = [
  ['dead', refuse],
  ['cancelled', wait],
] as const;
for (const [state, end] of ENDS) {
  const group = state === 'cancelled' ? { tags: 'slow' } : {};
  test(
    `retention and delete keep what the rollback of a ${state} saga needs, until it is over`,
    group,
    async () => {
      for (const queue of [saga, unbook])
        await jobs.queues.configure(queue, { deadRetention: '1 day' });
      scripts.undo = refuse;
      const id = await start(trip(end));
      await jobs.cancel(id);
      await run();
      const undo = await undoJobOf(id);
      const ids = [id, undo];
      await run('8 days');
      await retain();
      expect((await jobs.delete(ids)).results).toEqual(
        ids.map((one) => ({ id: one, outcome: 'undo_pending' })),
      );
      delete scripts.undo;
      await jobs.retry(undo);
      expect(await run()).toBe('+a +b -b -a');
      await run('8 days');
      await retain();
      expect(await Promise.all(ids.map(stateOf))).toEqual([undefined, undefined]);
    },
  );
}

test('a token deletes a finished undo only together with its saga, even if the undo is internal', async () => {
  const id = await start((ctx) => book(ctx, 'a').then(refuse));
  expect(await run()).toBe('+a -a');
  const { rows } = await pool.query<{ id: string }>(
    `select id from leasehold.jobs where queue = 'unbook'`,
  );
  const undo = rows[0]?.id ?? '';
  const erase = async (job: string) =>
    (await post('jobs/delete', { jobs: [job], reason: 'r' }, 'delete')).body;
  await pool.query(
    `update leasehold.queues set declared = '{"internal:unbook": true}' where name = 'unbook'`,
  );
  expect((await pool.query(`select where leasehold.is_internal_queue('unbook')`)).rowCount).toBe(1);
  expect(await erase(undo)).toMatchObject({ results: [{ outcome: 'internal' }] });
  expect(await stateOf(undo)).toBe('succeeded');
  expect(await erase(id)).toMatchObject({ count: 1 });
  expect(await stateOf(undo)).toBeUndefined();
});

test('a copy of the database that discards its jobs undoes nothing', async () => {
  await start(trip());
  await pool.query(`select leasehold.adopt('copy', p_discard => true, p_force => true)`);
  await pool.query('select leasehold.wake_parents()');
  expect((await pool.query('select from leasehold.job_state')).rowCount).toBe(0);
});
