/** Judges a saga by the bank's ledger and by what its handlers have seen. It reads none of the engine's own books. */
import { ADDED, ROOT } from './app.ts';
import type { World } from './app.ts';
import type { Booking } from './bank.ts';

/**
 * A booking must stand if a saga has succeeded with it, or a pivot has happened that relies on it. All others must be refunded,
 * each before those that it relies on.
 *
 * @param results the ids that the sagas which have succeeded have returned
 */
export function judgeLedger(world: World, results: readonly number[]): void {
  const { ledger } = world.bank;
  const pivots = ledger.filter(({ isPivot }) => isPivot);
  const needed = new Set([...results, ...pivots.flatMap(({ id, basis }) => [id, ...basis])]);
  const places = new Set<string>();
  for (const booking of ledger) {
    const { id, place, refund, basis, isPivot } = booking;
    const fault = (what: string): void => world.fault(`${what}: #${id} ${place}`);
    if (refund) {
      if (needed.has(id)) fault('wrongly undone');
      if (ledger.some((one) => basis.includes(one.id) && one.refund && one.refund.at < refund.at))
        fault('undone out of order');
      continue;
    }
    if (places.has(place)) fault('booked twice');
    places.add(place);
    if (isPivot && world.failed.has(place)) fault('reported as failed');
    if (!needed.has(id) && !pivots.some((pivot) => mayDrop(pivot, booking, world)))
      fault('not undone');
  }
}

/** A pivot also drops the undo of a concurrent step that has begun before it, unless that has failed, or lost a race. */
function mayDrop(pivot: Booking, { place }: Booking, { losers, failed }: World): boolean {
  const hasLost = (branch: string) => place.startsWith(branch) && !pivot.place.startsWith(branch);
  if (failed.has(place) || [...losers.values()].some(hasLost)) return false;
  if (place === ADDED) return pivot.place.startsWith(ROOT);
  const [path, other] = [place.split('.'), pivot.place.split('.')];
  const fork = path[path.findIndex((name, index) => name !== other[index]) - 1];
  return /\d(all|race)$/.test(fork ?? '');
}
