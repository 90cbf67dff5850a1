/** Each ending that `rehearse` plays is the one on Postgres. */

import { expect, test } from 'vitest';

import type { Ending } from '../../../functions/package/testing.ts';
import { useTrips } from './support/trips.ts';
import type { Script } from './support/trips.ts';

const { blind, ledger, act, undo, book, issue, trip, hotel, twice, play, onPostgres } =
  await useTrips();

test.for<[string, Script]>([
  ['a pivot', trip(hotel, issue, (ctx) => book(ctx, 'seat'))],
  ['a fallback', trip((ctx) => book(ctx, 'card').catch(() => book(ctx, 'wallet')))],
  ['no find', trip((ctx) => act(ctx, 'hotel', { undo: blind.job() }))],
  [
    'other checks',
    trip(
      (ctx) => act(ctx, 'hotel', { undo, check: 'find' }),
      (ctx) => act(ctx, 'ticket', { pivot: true, check: 'person' }),
    ),
  ],
  ['a bug in a catch', trip((ctx) => book(ctx, 'hotel').catch(() => ctx.step('flight', () => 1)))],
  ['a loop with pivots', twice(trip(issue))],
  ['a loop that keeps its undos', twice(hotel, true)],
])('the kit agrees with Postgres on the endings of a saga with %s', async ([, script]) => {
  const ends: Awaited<ReturnType<typeof onPostgres>>[] = [];
  const verify = ({ name, state, question }: Ending) =>
    ends.push({ name, state, left: ledger.join(' '), asks: question !== undefined });
  await play(script, { verify });
  expect(ends.length).toBeGreaterThan(6);
  // The end of an iteration has no function from which to cancel.
  for (const end of ends.filter(({ name }) => !/"l\/\d"/.test(name)))
    expect(await onPostgres(script, end.name)).toEqual(end);
});
