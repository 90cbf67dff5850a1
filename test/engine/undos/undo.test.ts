/** When an undo is owed, and what a retry does afterwards. */
import { describe, expect, test } from 'vitest';

import { defineJob, PermanentError, StepNotDone } from '../../../functions/package/index.ts';
import type { JobContext, StepContext } from '../../../functions/package/index.ts';
import { useSagaApp, refuse, roomy, timeOut } from './support/saga-app.ts';

const { jobs, pool, scripts, start, run, book, issue, land, stateOf, unbook, blind, saga, child } =
  await useSagaApp();

const rest = (ctx: JobContext) => ctx.sleep('rest', '1 day');
const trip = (last: (ctx: JobContext) => unknown) => async (ctx: JobContext) => {
  await book(ctx, 'flight');
  await book(ctx, 'hotel');
  await last(ctx);
};
function failOnce(): (ctx: JobContext) => Promise<void> {
  let runs = 0;
  return (ctx) => ctx.step('last', () => (runs++ === 0 ? refuse() : undefined));
}
const findOne = async (filter: { type: string; state: 'dead' | 'escalated' }) =>
  (await jobs.list(filter)).jobs[0]?.id ?? '';
const retry = async (id: string, options = {}) => (await jobs.retry(id, options)).outcome;
const UNDONE = '+flight +hotel -hotel -flight';

describe('the end of a job', () => {
  test('a success drops the undos', async () => {
    const id = await start(trip(() => 1));
    expect([await run(), await stateOf(id)]).toEqual(['+flight +hotel', 'succeeded']);
    expect((await pool.query('select from leasehold.undos where job_id = $1', [id])).rowCount).toBe(
      0,
    );
  });

  test('a death undoes in reverse order, and a retry books again with new keys', async () => {
    const id = await start(trip(failOnce()));
    expect([await run(), await retry(id)]).toEqual([UNDONE, 'retried']);
    expect([await run(), await stateOf(id)]).toEqual([`${UNDONE} +flight +hotel`, 'succeeded']);
  });

  test('a retry after a rollback checks a finished step before it repeats it', async () => {
    let wires = 0;
    const last = failOnce();
    const id = await start(
      trip(async (ctx) => {
        await ctx.step('wire', () => (wires += 1), { check: () => wires || undefined });
        await last(ctx);
      }),
    );
    expect([await run(), await retry(id)]).toEqual([UNDONE, 'retried']);
    expect([await run(), await stateOf(id), wires]).toEqual([
      `${UNDONE} +flight +hotel`,
      'succeeded',
      1,
    ]);
  });

  test.for([
    ['a check', { check: () => undefined }, {}, 'not_undone'],
    ['a unique key', {}, { uniqueKey: 'order-1' }, 'not_undone'],
    ['neither', {}, {}, 'not_undone'],
  ] as const)(
    'a retry does not replace a half-done child: %s',
    async ([, ofStep, ofChild, outcome]) => {
      scripts.child = async (ctx) => [await ctx.step('wire', () => 1, ofStep), await refuse()];
      const id = await start(trip((ctx) => ctx.call('payout', child, undefined, ofChild)));
      expect([await run(), await retry(id)]).toEqual([UNDONE, outcome]);
    },
  );

  test('a spawned child can be retried after its parent was undone', async () => {
    scripts.child = refuse;
    await start(trip(async (ctx) => [await ctx.spawn('payout', [child.job()]), await refuse()]));
    expect(await retry(await findOne({ type: 'child', state: 'dead' }))).toBe('retried');
  });

  test('a permanent error of the handler undoes, and a bug only after a cancel', async () => {
    await start(trip(refuse));
    const id = await start(trip(() => JSON.parse('')));
    expect([await run(), await stateOf(id)]).toEqual([`${UNDONE} +flight +hotel`, 'escalated']);
    expect((await jobs.rerun(id)).outcome).toBe('not_undone');
    await jobs.cancel(id);
    expect(await run()).toBe(`${UNDONE} ${UNDONE}`);
  });

  const ESCALATED = { state: 'escalated', error: { code: 'undo_not_reached' } };
  const STOPPED = { state: 'scheduled', error: { code: 'step_not_reached' } };
  const deploys: [string, (ctx: JobContext) => unknown, object][] = [
    ['returns before its first step', () => 1, ESCALATED],
    ['finishes before its first step', (ctx) => ctx.finish(pool, async () => 1), ESCALATED],
    ['has renamed a step', (ctx) => book(ctx, 'plane'), STOPPED],
    ['goes straight to the pivot', (ctx) => issue(ctx), STOPPED],
  ];
  for (const [change, script, end] of deploys) {
    const group = change.startsWith('returns') ? {} : { tags: 'slow' };
    test(`a deploy whose handler ${change} stops the job`, group, async () => {
      const id = await start(trip(rest));
      scripts.saga = script;
      expect(await run('1 day')).toBe('+flight +hotel');
      expect(await jobs.get(id)).toMatchObject(end);
    });
  }

  test('the final error of a step undoes its saga, even if its code is that of a bug', async () => {
    const id = await start(async (ctx) => {
      await book(ctx, 'card');
      await ctx.step('ship', () =>
        Promise.reject(new PermanentError('No such street.', { code: 'invalid_request' })),
      );
    });
    expect([await run(), await stateOf(id)]).toEqual(['+card -card', 'dead']);
  });

  test('a dead undo holds back the earlier ones, the retry and the ordering key', async () => {
    scripts.undo = refuse;
    const dead = await start(trip(refuse));
    expect(await retry(dead, { anyway: true })).toBe('undo_pending');
    await jobs.cancel(await start(trip(rest), { orderingKey: 'k' }));
    const next = await start(() => 1, { orderingKey: 'k' });
    expect(await stateOf(next)).not.toBe('succeeded');
    delete scripts.undo;
    await retry(await findOne({ type: 'unbook', state: 'dead' }));
    expect([await run(), await stateOf(next)]).toEqual([`+flight +hotel ${UNDONE}`, 'succeeded']);
  });

  test('an undo that a person cancels does not count as done', async () => {
    scripts.undo = (name) => name === 'hotel' && refuse();
    const id = await start(trip(failOnce()));
    await jobs.cancel(await findOne({ type: 'unbook', state: 'dead' }), { state: 'dead' });
    expect([await run(), await retry(id)]).toEqual(['+flight +hotel -flight', 'not_undone']);
  });

  test('a retry anyway does not repeat a caught step whose fallback stands', async () => {
    const card = failOnce();
    const pay = (ctx: JobContext) => card(ctx).catch(() => book(ctx, 'wallet'));
    const id = await start((ctx) => pay(ctx).then(() => Promise.reject(new TypeError('A bug.'))));
    scripts.saga = pay;
    await retry(id, { anyway: true });
    expect([await run(), await stateOf(id)]).toEqual(['+wallet', 'succeeded']);
  });

  test.for([() => 'x'.repeat(2 ** 22), Symbol])(
    'an undo looks up a result that could not be stored: %#',
    async (create) => {
      const send = (step: StepContext) => (land('card', step.idempotencyKey), create() as string);
      await jobs.cancel(
        await start((ctx) => ctx.step('card', send, { undo: unbook.job() }).then(() => rest(ctx))),
      );
      expect(await run()).toBe('+card -card');
    },
  );

  test('a deploy may drop a step that has not finished, which is then undone', async () => {
    const send = (step: StepContext) => (land('card', step.idempotencyKey), timeOut());
    const id = await start((ctx) =>
      ctx.step('card', send, { undo: unbook.job(), maxAttempts: 2, backoff: '1 hour' }),
    );
    scripts.saga = () => 1;
    await run('1 hour');
    expect([await run('61 s'), await stateOf(id)]).toEqual(['+card -card', 'succeeded']);
  });

  test('a transaction that has rolled back is not undone', async () => {
    await start(async (ctx) => {
      await ctx.transaction('one', pool, async () => 'row', { undo: blind.job() });
      await ctx.transaction('two', pool, timeOut, { undo: blind.job() });
    });
    expect(await run()).toBe('-row');
  });
});

describe('an unknown outcome', () => {
  let key = '';
  const sendLate = (step: StepContext) => ((key = step.idempotencyKey), timeOut());

  test.for([true, false])(
    'is looked up after a minute, also in a job that goes on: it lands %s',
    async (lands) => {
      await start(async (ctx) => {
        await ctx.step('card', sendLate, { undo: unbook.job() }).catch(() => book(ctx, 'wallet'));
        await rest(ctx);
      });
      await run('59 s');
      if (lands) land('card', key);
      expect(await run('2 s')).toBe(lands ? '+wallet +card -card' : '+wallet');
    },
  );

  test.for([timeOut, refuse])(
    'gets its last check after a minute, whatever the last error: %#',
    async (last) => {
      await start((ctx) =>
        ctx
          .step<string>('card', (step) => (step.attempt === 1 ? sendLate(step) : last()), {
            undo: unbook.job(),
            check: 'find',
            maxAttempts: 2,
            backoff: '1 s',
          })
          .catch(() => book(ctx, 'wallet')),
      );
      await run('1 s');
      await run('59 s');
      land('card', key);
      expect(await run('2 s')).toBe('+card');
    },
  );

  test('of a loser without an undo gets the same pause', { tags: 'slow' }, async () => {
    const found: string[] = [];
    const id = await start((ctx) =>
      ctx.race('pay', {
        card: () =>
          ctx.step<string>('card', timeOut, {
            check: () => found[0],
            maxAttempts: 2,
            backoff: '10 s',
          }),
        late: () => ctx.sleep('limit', '1 s'),
      }),
    );
    await run('1 s');
    await run('59 s');
    found.push('paid');
    await run('2 s');
    expect(await stateOf(id)).toBe('escalated');
  });

  test('names the pivot and the cure if its check keeps failing', async () => {
    const id = await start(
      trip((ctx) => ctx.step('ticket', timeOut, { pivot: true, check: timeOut })),
    );
    expect([await run('1 h'), await stateOf(id)]).toEqual(['+flight +hotel', 'escalated']);
    expect((await jobs.get(id))?.error?.message).toMatch(/"ticket": Its check failed.*Retry/);
  });

  test.for([true, false])(
    'needs a person if the undo has no find: it has happened %s',
    async (happened) => {
      await start(trip((ctx) => ctx.step('card', timeOut, { undo: blind.job() })));
      expect(await run('61 s')).toBe('+flight +hotel');
      const undo = await findOne({ type: 'blind', state: 'escalated' });
      await pool.query(`select leasehold.resolve_step($1, '/outcome', $2, '"card"', 'maria')`, [
        undo,
        happened,
      ]);
      await retry(undo);
      expect(await run()).toBe(happened ? '+flight +hotel -card -hotel -flight' : UNDONE);
    },
  );

  test.for([refuse, () => Promise.reject(new StepNotDone(new Error('Busy.')))])(
    'is not what a refusal leaves: %#',
    async (send) => {
      await start(trip((ctx) => ctx.step('card', send, { undo: blind.job() })));
      expect(await run()).toBe(UNDONE);
    },
  );
});

describe('a pivot', () => {
  test('drops the earlier undos, and no retry goes behind it', async () => {
    const last = failOnce();
    const id = await start(
      trip(async (ctx) => [await issue(ctx), await book(ctx, 'seat'), await last(ctx)]),
    );
    expect([await retry(id, { fromStep: 'hotel' }), (await jobs.rerun(id)).outcome]).toEqual([
      'not_undone',
      'not_undone',
    ]);
    await retry(id);
    expect([await run(), await stateOf(id)]).toEqual([
      '+flight +hotel +ticket +seat -seat +seat',
      'succeeded',
    ]);
  });

  test.for([
    ['happened', ''],
    ['not happened', ' -hotel -flight'],
  ] as const)(
    'that a cancel has cut short waits for the answer "%s"',
    { tags: 'slow' },
    async ([answer, undone]) => {
      await jobs.cancel(await start(trip((ctx) => issue(ctx, timeOut))));
      expect(await run('1 hour')).toBe('+flight +hotel +ticket');
      const question = await findOne({ type: 'leasehold.question', state: 'escalated' });
      expect((await jobs.answer(question, 'ticket', answer)).outcome).toBe('answered');
      expect(await run()).toBe(`+flight +hotel +ticket${undone}`);
    },
  );
});

describe('children, races and loops', { tags: 'slow' }, () => {
  const rent = (ctx: JobContext) => ctx.step('car', (step) => land('car', step.idempotencyKey));
  const dieDuringCall = (last: (ctx: JobContext) => unknown) => (ctx: JobContext) =>
    Promise.all([ctx.call('car', child), ctx.sleep('nap', '10 s').then(() => last(ctx))]);

  test('a saga that dies cancels its open calls', async () => {
    scripts.child = (ctx) => rest(ctx).then(() => rent(ctx));
    await start(trip(dieDuringCall(refuse)));
    expect([await run('10 s'), await run('1 day')]).toEqual([UNDONE, UNDONE]);
  });

  test('a job without undos leaves its calls running, so its retry does not pay twice', async () => {
    scripts.child = (ctx) => rent(ctx).then(() => rest(ctx));
    const id = await start(dieDuringCall(failOnce()));
    await run('10 s');
    expect(await retry(id)).toBe('retried');
    expect([await run('1 day'), await stateOf(id)]).toEqual(['+car', 'succeeded']);
  });

  test('a saga that dies of its only step with an undo cancels its open calls', async () => {
    scripts.child = (ctx) => rest(ctx).then(() => rent(ctx));
    const charge = (step: StepContext) => land('card', step.idempotencyKey) && refuse();
    await start(dieDuringCall((ctx) => ctx.step('card', charge, { undo: unbook.job() })));
    expect([await run('10 s'), await run('1 day')]).toEqual(['+card -card', '+card -card']);
  });

  test('a saga that dies cancels the rerun of a called child', async () => {
    scripts.child = (ctx) => book(ctx, 'car');
    await start(trip(dieDuringCall(refuse)));
    scripts.child = (ctx) => rest(ctx).then(() => rent(ctx));
    await jobs.rerun(await findOne({ type: 'child', state: 'escalated' }));
    await run();
    expect([await run('10 s'), await run('1 day')]).toEqual([UNDONE, UNDONE]);
  });

  const far = defineJob({ type: 'far' });
  const leaveInLoop = (called: typeof far | typeof child) => (ctx: JobContext) =>
    ctx
      .loop('all', 0, async (_, one) => {
        await one.race('way', {
          far: () => one.call('far', called),
          late: () => one.sleep('nap', '10 s'),
        });
      })
      .then(refuse);

  test.for<[string, (ctx: JobContext) => unknown]>([
    [
      'a called child',
      (ctx) => Promise.all([ctx.call('far', far), ctx.sleep('nap', '10 s').then(refuse)]),
    ],
    ['the child of a past iteration', leaveInLoop(far)],
    ['the grandchild of a past iteration', leaveInLoop(child)],
  ])('the undos wait until %s has stopped', async ([, last]) => {
    scripts.child = (ctx) => ctx.call('far', far);
    await start(trip(last));
    const { rows } = await pool.query<{ job_id: string; fencing_token: string }>(
      `select * from leasehold.claim('far', 'w', gen_random_uuid())`,
    );
    expect(await run('10 s')).toBe('+flight +hotel');
    await pool.query(`select leasehold.complete($1, 'w', $2)`, [
      rows[0]?.job_id,
      rows[0]?.fencing_token,
    ]);
    expect(await run()).toBe(UNDONE);
  });

  test('a retry from a call cancels its old child, which would book too', async () => {
    scripts.child = async (ctx) => [await rest(ctx), await rent(ctx)];
    let hasBug = true;
    const id = await start(async (ctx) => {
      await book(ctx, 'flight');
      await Promise.all([
        ctx.call('car', child),
        ctx.sleep('nap', '1 s').then(() => hasBug && Promise.reject(new TypeError('A bug.'))),
      ]);
    });
    await run('1 s');
    hasBug = false;
    expect(await retry(id, { fromStep: 'car' })).toBe('retried');
    await run();
    expect(await run('1 day')).toBe('+flight +car');
  });

  test('a dead child cannot be retried, even anyway, once its saga has gone on without it', async () => {
    scripts.child = refuse;
    await start(async (ctx) => {
      await book(ctx, 'flight');
      await ctx.call('car', child).catch(() => rest(ctx));
    });
    const dead = await findOne({ type: 'child', state: 'dead' });
    expect(await retry(dead, { anyway: true })).toBe('error_handled');
  });

  test('a retry keeps a race that was over before the first undone step, with its losers', async () => {
    scripts.child = rest;
    const id = await start(async (ctx) => {
      await ctx.race('way', {
        road: () => ctx.call('car', child),
        air: () => ctx.sleep('limit', '1 s'),
      });
      await book(ctx, 'flight');
      await refuse();
    });
    expect([await run('1 s'), await retry(id)]).toEqual(['+flight -flight', 'retried']);
    const { rows } = await pool.query<{ name: string }>(
      'select name from leasehold.steps where job_id = $1 order by name',
      [id],
    );
    expect(rows.map(({ name }) => name)).toEqual(['car', 'car/joined', 'limit', 'way']);
  });

  test('a spawned child is a saga of its own', async () => {
    scripts.child = (ctx) => book(ctx, 'car');
    await jobs.cancel(
      await start(async (ctx) => [await ctx.spawn('car', [child.job()]), await rest(ctx)]),
    );
    expect(await run()).toBe('+car');
  });

  test('the retry of a parent retries the child that has killed it', async () => {
    scripts.child = failOnce();
    const id = await start((ctx) => issue(ctx).then(() => ctx.call('mail', child)));
    const dead = await findOne({ type: 'child', state: 'dead' });
    expect([await retry(dead), await retry(id)]).toEqual(['error_handled', 'retried']);
    expect([await run(), await stateOf(id), await stateOf(dead)]).toEqual([
      '+ticket',
      'succeeded',
      'succeeded',
    ]);
  });

  test.for(['parent', 'child'])(
    'after the %s has failed, a call with a unique key takes effect once',
    { tags: 'slow' },
    async (who) => {
      const last = failOnce();
      scripts.child = async (ctx) => [who === 'child' && (await last(ctx)), await rent(ctx)];
      const id = await start(async (ctx) => [
        await book(ctx, 'flight'),
        await ctx.call('car', child, undefined, { uniqueKey: who }),
        await last(ctx),
      ]);
      await retry(id, { fromStep: 'car' });
      expect([await run(), await stateOf(id)]).toEqual([
        who === 'child' ? '+flight -flight +flight +car' : '+flight +car -flight +flight',
        'succeeded',
      ]);
    },
  );

  test('the finished steps of a loser are undone, also if a pivot follows the race', async () => {
    const id = await start((ctx) =>
      ctx
        .race('way', {
          air: () => trip(rest)(ctx),
          rail: () => ctx.sleep('limit', '1 s'),
        })
        .then(() => issue(ctx)),
    );
    expect([await run('1 s'), await stateOf(id)]).toEqual([
      '+flight +hotel +ticket -hotel -flight',
      'succeeded',
    ]);
  });

  test('an iteration may hold undos only if its loop says so', async () => {
    const last = failOnce();
    const toScript = (keepUndos: boolean) => async (ctx: JobContext) => {
      await ctx.loop(
        'legs',
        0,
        (at, leg) => book(leg, `leg${at}`).then(() => (at === 0 ? 1 : undefined)),
        { keepUndos },
      );
      await last(ctx);
    };
    const id = await start(toScript(false));
    expect(await jobs.get(id)).toMatchObject({ state: 'escalated', error: { code: 'undos_held' } });
    scripts.saga = toScript(true);
    await retry(id);
    await run();
    await retry(id);
    expect(await run()).toBe('+leg0 +leg1 -leg1 -leg0 +leg0 +leg1');
  });

  test('a cancel refunds only the current month of a subscription', { tags: 'slow' }, async () => {
    const id = await start((ctx) =>
      ctx.loop('months', 0, async (at, month) => {
        await book(month, `month${at}`);
        await (at < 3 ? issue(month) : rest(month));
        return at + 1;
      }),
    );
    expect((await pool.query('select from leasehold.undos where job_id = $1', [id])).rowCount).toBe(
      2,
    );
    await jobs.cancel(id);
    expect((await run()).match(/-\w+/g)).toEqual(['-month3']);
  });
});

test.for<[object, string]>([
  [{ undo: () => 1 }, 'refund.job()'],
  [{ undo: saga }, 'refund.job()'],
  [{ pivot: true }, 'needs a "check"'],
  [{ undo: blind.job(), check: 'find' }, 'has a "find"'],
  [{ undo: blind.job(undefined, { orderingKey: 'k' }) }, '"orderingKey"'],
  [{ settleTime: '2 days' }, '"settleTime"'],
])('a wrong option fails before its step runs: %#', { tags: 'slow' }, async ([options, cure]) => {
  const id = await start((ctx) => ctx.step('card', () => land('card', cure), options));
  expect((await jobs.get(id))?.error?.message).toContain(cure);
  expect(await run()).toBe('');
});

test.each([
  ['charge ticket', 'neither'],
  ['charge ticket', 'charge'],
  ['ticket charge', 'ticket'],
  ['ticket ticket2', 'neither'],
])('neither step runs if a pivot overlaps: %s, with a limit on %s', async (names, limited) => {
  const id = await start((ctx) => {
    const step = (name: string) =>
      ctx.step(name, ({ idempotencyKey }) => land(name, idempotencyKey), {
        ...(name === 'charge' ? { undo: unbook.job() } : { pivot: true, check: 'person' }),
        ...(name === limited && { limit: roomy }),
      });
    return Promise.any(names.split(' ').map(step));
  });
  expect([await run(), (await jobs.get(id))?.error?.code]).toEqual(['', 'invalid_step']);
});

test('a pivot does not start while a charge of an earlier attempt is backing off', async () => {
  const id = await start((ctx) =>
    Promise.all([
      ctx.step('charge', timeOut, { undo: unbook.job(), maxAttempts: 2, backoff: '1 hour' }),
      ctx.sleep('nap', '1 min').then(() => issue(ctx)),
    ]),
  );
  expect([await run('1 min'), (await jobs.get(id))?.error?.code]).toEqual(['', 'invalid_step']);
});

test('a pivot may overlap a step without an undo, and a booking whose race is lost', async () => {
  const issuing = Promise.withResolvers<void>();
  const id = await start(async (ctx) => {
    await ctx.race('way', {
      slow: () => issuing.promise.then(() => book(ctx, 'bus')),
      fast: () => book(ctx, 'flight'),
    });
    await Promise.all([ctx.step('price', () => 1), issue(ctx, issuing.resolve)]);
  });
  expect([await run(), await stateOf(id)]).toEqual(['+flight +ticket', 'succeeded']);
});
