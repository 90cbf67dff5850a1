/** When a dead saga needs nobody, and how a person corrects an answer on the way there. */
// @module-tag slow
import { describe, expect, test } from 'vitest';

import type { JobContext } from '../../../functions/package/index.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import { refuse, timeOut, useSagaApp } from './support/saga-app.ts';

const { app, jobs, pool, scripts, start, run, book, issue, blind, saga, stateOf } =
  await useSagaApp();

async function select<Value>(what: string, ...values: unknown[]): Promise<Value> {
  return (await pool.query<{ value: Value }>(`select (${what}) as value`, values)).rows[0]
    ?.value as Value;
}
const read = (id: string) => select<Job>('leasehold.get_job($1)', id);
const undoOf = async (id: string) => (await read(id)).undos[0]?.undo_job_id ?? '';
const soldOut = (ctx: JobContext) => book(ctx, 'flight').then(refuse);

describe('a dead saga', () => {
  /** Every place that asks for a person must agree. */
  async function expectDead(id: string, settled: boolean, needsPerson = !settled) {
    expect((await read(id)).dead).toMatchObject({ settled });
    expect(await jobs.get(id)).toMatchObject({ settled });
    const places = [
      `leasehold.problems('["saga"]') @? '$.problems[*] ? (@.kind == "dead")'`,
      `select dead > 0 from leasehold.queue_counts('saga', now(), 10)`,
      `select dead > settled from leasehold.list_errors(60, now(), '["saga"]', null, null, 9) where dead > 0`,
    ];
    for (const place of places) expect([place, await select(place)]).toEqual([place, needsPerson]);
  }
  async function isKeptAfter(id: string, days: number) {
    await select(`leasehold.retain_jobs(100, now() + make_interval(days => $1))`, days);
    return (await stateOf(id)) === 'dead';
  }

  test('that gave up and is undone needs nobody, and has the ordinary retention', async () => {
    const id = await start(soldOut);
    await expectDead(id, true);
    expect([await isKeptAfter(id, 6), await isKeptAfter(id, 8)]).toEqual([true, false]);
  });

  test.for<[string, (ctx: JobContext) => unknown]>([
    ['a step has failed', (ctx) => book(ctx, 'flight').then(() => ctx.step('hotel', refuse))],
    ['it has passed a pivot', (ctx) => issue(ctx).then(() => soldOut(ctx))],
    ['it never had an undo', (ctx) => ctx.step('seats', () => 0).then(refuse)],
  ])('is not settled if %s', async ([, script]) => {
    const id = await start(script);
    await expectDead(id, false);
    expect(await isKeptAfter(id, 8)).toBe(true);
  });

  test('leaves the alarm to its stuck undo, and is not settled if that is skipped', async () => {
    scripts.undo = refuse;
    const id = await start(soldOut);
    await expectDead(id, false, false);
    expect(await isKeptAfter(id, 8)).toBe(true);
    await jobs.cancel(await undoOf(id), { state: 'dead', reason: 'The flight stays.' });
    await run();
    await expectDead(id, false);
  });

  test('that is settled needs a person for as long as it blocks its key', async () => {
    const id = await start(soldOut, { orderingKey: 'k' });
    await expectDead(id, true, true);
    expect(await isKeptAfter(id, 8)).toBe(true);
    await jobs.queues.configure(saga, { keyAfterDeath: 'continue' });
    await expectDead(id, true);
  });

  test.for([
    ['job_gave_up', 'it needs nobody', soldOut, {}],
    ['job_dead', 'it blocks its key', soldOut, { orderingKey: 'k' }],
    ['job_dead', 'it has nothing to undo', refuse, {}],
  ] as const)('is logged as %s if %s', async ([event, , script, options]) => {
    const before = app.log.events.length;
    const id = await start(script, options);
    expect(app.log.events.slice(before).filter((one) => /^job_(dead|gave_up)$/.test(one))).toEqual([
      event,
    ]);
    const repeat = `select f.gave_up is true from leasehold.attempts a, leasehold.fail(a.job_id, a.owner, a.fencing_token, '{}') f
      where a.job_id = $1 and a.outcome = 'failed'`;
    expect(await select(repeat, id)).toBe(event === 'job_gave_up');
  });

  test('is judged again after a retry', async () => {
    const id = await start(soldOut);
    scripts.saga = (ctx) => book(ctx, 'flight').then(() => ctx.step('hotel', refuse));
    await jobs.retry(id);
    expect(await run()).toBe('+flight -flight +flight -flight');
    await expectDead(id, false);
  });
});

describe("a person's answer", () => {
  const answer = (id: string, result: string | false, name = '/outcome') =>
    select(
      `leasehold.resolve_step($1, $2, $3, $4, 'maria')`,
      id,
      name,
      result !== false,
      JSON.stringify(result),
    );
  const retry = (id: string) => jobs.retry(id).then(() => run());
  const refuseWrong = (name: unknown) => name === 'card' || refuse();

  test.for([
    ['card', '-card'],
    [false, ''],
  ] as const)('can be corrected to %s until the undo has succeeded', async ([right, ledger]) => {
    scripts.undo = refuseWrong;
    const undo = await undoOf(
      await start((ctx) => ctx.step('pay', timeOut, { undo: blind.job() })),
    );
    await run('61 s');
    expect([await answer(undo, false), await answer(undo, 'typo')]).toEqual([
      'resolved',
      'resolved',
    ]);
    await retry(undo);
    expect(await answer(undo, right)).toBe('resolved');
    expect([await retry(undo), await stateOf(undo)]).toEqual([ledger, 'succeeded']);
    expect(await answer(undo, 'late')).toBe('known');
  });

  test('about a step of the saga can be corrected there, and later on its undo', async () => {
    const seen: unknown[] = [];
    scripts.undo = (name) => seen.push(name) && refuseWrong(name);
    const id = await start((ctx) =>
      ctx.step('pay', timeOut, { undo: blind.job(), check: 'person' }).then(refuse),
    );
    await run('61 s');
    for (const result of ['first', false, 'second', 'third'] as const)
      expect(await answer(id, result, 'pay')).toBe('resolved');
    await retry(id);
    expect(await answer(id, 'card', 'pay')).toBe('known');
    await answer(await undoOf(id), 'card');
    await retry(await undoOf(id));
    expect(seen).toEqual(['third', 'card']);
  });

  test('never replaces a result that the step has returned', async () => {
    scripts.undo = refuse;
    expect(await answer(await undoOf(await start(soldOut)), 'other')).toBe('known');
  });
});
