/** What a manual retry repeats after a rollback, on Postgres and in the test kit. */
// @module-tag slow
import { describe, expect, test } from 'vitest';

import { defineEvent } from '../../../functions/package/index.ts';
import { refuse } from './support/saga-app.ts';
import { useTrips } from './support/trips.ts';
import type { Script } from './support/trips.ts';

const trips = await useTrips();
const { jobs, pool, scripts, ledger, start, run, stateOf, blind, child } = trips;
const { act, undo, check, book, trip, mail, twice, play } = trips;

const invoiced = defineEvent({ type: 'invoiced' });
const write: Script = (ctx) => ctx.transaction('x', pool, async () => void ledger.push('row'));
const call: Script = (ctx) => ctx.call('x', child);
const spawn: Script = (ctx) => ctx.spawn('x', [child.job()]);
const receive: Script = (ctx) => ctx.waitFor('x');
const flight = trip();
const IN_LOOP = ['l/0/x', 'l/1/x'];
const SIGNALS = Array.from({ length: 4 }, () => ({ signal: 'x' }));

/** Each kind of step, and the steps that a refusal names if it came after the undone step. */
const KINDS: [string, Script, string[]?][] = [
  ['a step that sends its key', (ctx) => act(ctx, 'x')],
  ['a step that only reads', (ctx) => ctx.step('x', () => 7)],
  ['a step with a check', (ctx) => act(ctx, 'x', { check })],
  ['a sleep', (ctx) => ctx.sleep('x', '1 s')],
  ['a wait that timed out', (ctx) => ctx.waitFor('x', { signals: ['never'], timeout: '1 s' })],
  ['an answered question', (ctx) => ctx.askPerson('x', 'Go on?')],
  [
    'an undone transaction',
    (ctx) => ctx.transaction('x', pool, async () => 'row', { undo: blind.job() }),
  ],
  ['a loop of steps', twice((ctx) => act(ctx, 'x'))],
  ['a loop of undone checks', twice((ctx) => act(ctx, 'x', { undo, check: 'find' }), true)],
  ['a transaction', write, ['x']],
  ['an enqueue', (ctx) => ctx.enqueue('x', child), ['x']],
  ['a publish', (ctx) => ctx.publish('x', invoiced), ['x']],
  ['a call', call, ['x']],
  ['a spawn', spawn, ['x']],
  ['a unique child', (ctx) => ctx.spawn('x', [child.job(undefined, { uniqueKey: 'x' })]), ['x']],
  ['a received signal', receive, ['x']],
  ['a signal in a race', (ctx) => ctx.race('r', { signal: () => receive(ctx) }), ['x']],
  ['a loop of transactions', twice(write), IN_LOOP],
  ['a loop of calls', twice(call), IN_LOOP],
  ['a loop of signals', twice(receive), IN_LOOP],
  ['a loop of checks', twice((ctx) => act(ctx, 'x', { check })), IN_LOOP],
];

const inOrder =
  (...parts: Script[]): Script =>
  async (ctx) => {
    for (const part of parts) await part(ctx);
  };

/** Runs the script, and then dies of its mail. The mail works after a retry. */
async function rollBack(script: Script): Promise<string> {
  scripts.child = () => 1;
  trips.reset();
  const id = await start(inOrder(script, (ctx) => ctx.step('mail', refuse)));
  expect(await runToEnd(id)).toBe('dead');
  scripts.saga = inOrder(script, mail);
  return id;
}

async function runToEnd(id: string) {
  for (const { signal } of SIGNALS) {
    await run('1 s');
    const state = await stateOf(id);
    if (state === 'dead' || state === 'succeeded') return state;
    await jobs.sendSignal(id, signal);
    await jobs.answer(id, 'x', 'yes');
  }
  return 'stuck';
}

/** The ledger after the test kit retried the same failure, or undefined if it refused. */
async function retryInKit(script: Script): Promise<string | undefined> {
  const ledgers = new Map<string, string>();
  await play(inOrder(script, mail), {
    signals: SIGNALS,
    answers: { x: 'yes' },
    children: () => ({}),
    verify: ({ name }) => void ledgers.set(name, ledger.join(' ')),
  });
  expect([...ledgers.keys()]).toContain('"mail" fails before its effect');
  return ledgers.get('"mail" fails before its effect and a person retries the job');
}

for (const [kind, work, steps] of KINDS.filter(([, , named]) => named)) {
  const group = /^(a transaction|an enqueue|a received signal)$/.test(kind) ? {} : { tags: 'slow' };
  test(`${kind} after the undone step is repeated only with fromStep`, group, async () => {
    const id = await rollBack(trip(work));
    const from = steps === IN_LOOP ? 'l' : 'x';
    for (const options of [{}, { anyway: true }, { fromStep: 'mail' }])
      expect(await jobs.retry(id, options)).toMatchObject({
        outcome: 'not_undone',
        repeats: { steps, from },
      });
    expect((await jobs.retry(id, { fromStep: from })).outcome).toBe('retried');
    expect(await runToEnd(id)).toBe('succeeded');
    expect(await retryInKit(trip(work))).toBeUndefined();
  });
}

test.for([
  ...KINDS.map(([kind, work]) => [kind, 'before', inOrder(work, flight)] as const),
  ...KINDS.filter(([, , named]) => !named).map(
    ([kind, work]) => [kind, 'after', trip(work)] as const,
  ),
])('%s %s the undone step allows every retry', { tags: 'slow' }, async ([, , script]) => {
  const inKit = await retryInKit(script);
  for (const options of [{}, { anyway: true }, { fromStep: 'flight' }]) {
    const id = await rollBack(script);
    expect((await jobs.retry(id, options)).outcome).toBe('retried');
    expect([await runToEnd(id), ledger.join(' ')]).toEqual(['succeeded', inKit]);
  }
});

test('a retry by filter leaves such a saga dead, and names its steps in order', async () => {
  const id = await rollBack(trip(write, (ctx) => ctx.enqueue('receipt', child)));
  const body = { filter: { type: 'saga' }, expected_count: 1, reason: 'fixed' };
  const repeats = { steps: ['x', 'receipt'], from: 'x' };
  expect((await trips.app.call('POST', '/v1/jobs/retry', { body })).body).toMatchObject({
    count: 0,
    results: [{ id, outcome: 'not_undone', repeats }],
  });
  expect((await jobs.retry(id, { fromStep: 'receipt' })).outcome).toBe('not_undone');
  expect(await run()).toBe('+flight row -flight');
});

test.for<[string, Script]>([
  ['x', spawn],
  ['l', twice(spawn)],
])('a retry from "%s" waits until its spawned children have ended', async ([fromStep, work]) => {
  scripts.child = (ctx) => ctx.sleep('rest', '1 day');
  const id = await start(trip(work, refuse));
  expect(await jobs.retry(id, { fromStep })).toMatchObject({
    outcome: 'not_undone',
    repeats: { from: null },
  });
  await run('1 day');
  expect((await jobs.retry(id, { fromStep })).outcome).toBe('retried');
});

describe('a catch that may have refunded a step without an undo', () => {
  const charge: Script = (ctx) => act(ctx, 'charge');

  test.for<[string, (error: Error) => unknown]>([
    ['rethrows', (error) => Promise.reject(error)],
    ['throws its own error', refuse],
    ['goes on', () => undefined],
  ])('and %s needs anyway, also with fromStep', async ([, end]) => {
    const id = await rollBack(
      trip(charge, write, (ctx) =>
        ctx.step('ship', refuse).catch((error: Error) => act(ctx, 'refund').then(() => end(error))),
      ),
    );
    for (const options of [{}, { fromStep: 'x' }, { fromStep: 'flight' }])
      expect((await jobs.retry(id, options)).outcome).toBe('error_handled');
    expect((await jobs.retry(id, { anyway: true })).outcome).toBe('not_undone');
    expect((await jobs.retry(id, { anyway: true, fromStep: 'x' })).outcome).toBe('retried');
  });

  test.for<[string, string, Script]>([
    ['a refund', 'error_handled', (ctx) => act(ctx, 'refund')],
    ['a fallback with an undo', 'retried', (ctx) => book(ctx, 'courier')],
  ])('with %s is %s, also in the test kit', { tags: 'slow' }, async ([, outcome, handle]) => {
    const script = trip(charge, (ctx) => ctx.step('ship', refuse).catch(() => handle(ctx)));
    expect((await jobs.retry(await rollBack(script))).outcome).toBe(outcome);
    expect((await retryInKit(script)) !== undefined).toBe(outcome === 'retried');
  });
});
