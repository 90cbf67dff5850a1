/** A service that books by idempotency key. It declines, loses requests and responses, and lets requests land late. */
import { PermanentError, StepNotDone, TransientError } from '../../../functions/package/index.ts';
import type { Timer } from '../../../shared/lib/ports.ts';
import type { SeededRandom } from '../../support/seeded-random.ts';

/** In the message of each error that the trial has caused on purpose. */
export const PLANNED = 'planned';

export interface Order {
  readonly key: string;
  readonly jobId: string;
  /** The path of the step in its program. It stays the same through a retry, a rerun and a rename. */
  readonly place: string;
  readonly isPivot: boolean;
  /** The ids of the bookings that the handler, with its callers, relies on at this step. */
  readonly basis: readonly number[];
}

export interface Booking extends Order {
  readonly id: number;
  /** `at` counts the refunds of the bank. */
  refund?: { readonly key: string; readonly at: number };
}

export interface Recorder {
  log(line: string | (() => string)): void;
  count(what: string): void;
  fault(text: string): void;
}

export class Bank {
  readonly ledger: Booking[] = [];
  refunds = 0;
  hasSeenPivot = false;
  /** The share of the requests that go wrong. */
  trouble: number;
  #lastId = 0;
  readonly #random: SeededRandom;
  readonly #timer: Timer;
  readonly #recorder: Recorder;

  constructor(random: SeededRandom, timer: Timer, recorder: Recorder) {
    this.#random = random;
    this.#timer = timer;
    this.#recorder = recorder;
    this.trouble = random.pick([0.05, 0.25, 0.5]);
  }

  /** @param caller the timer of the calling process. A request lands also if that is killed */
  async book(order: Order, caller: Timer): Promise<number> {
    const random = this.#random;
    const fate = random.chance(this.trouble)
      ? random.weighted({ declined: 3, busy: 1, lost: 1, 'response lost': 2, late: 3 })
      : 'served';
    const tookMs = random.pick([0, 0, 200, 2000]);
    this.hasSeenPivot ||= order.isPivot;
    this.#recorder.count(`request: ${fate}`);
    if (fate === 'late') this.#timer.after(random.pick([5000, 50_000]), () => this.land(order));
    if (fate === 'served' || fate === 'response lost')
      this.#timer.after(tookMs, () => this.land(order));
    await caller.sleep(tookMs);
    if (fate === 'served') return this.land(order);
    if (fate === 'declined') throw new PermanentError(`A ${PLANNED} decline.`);
    const error = new TransientError(`A ${PLANNED} failure.`);
    throw fate === 'busy' ? new StepNotDone(error) : error;
  }

  reserveId(): number {
    return (this.#lastId += 1);
  }

  land(order: Order, reservedId?: number): number {
    const known = this.find(order.key);
    if (known !== undefined) return known;
    const id = reservedId ?? this.reserveId();
    this.hasSeenPivot ||= order.isPivot;
    this.ledger.push({ ...order, id });
    this.#recorder.log(`BOOKED #${id} ${order.place} on [${order.basis.join()}]`);
    return id;
  }

  /** Like a real bank, it also finds a booking that was refunded. */
  find(key: string): number | undefined {
    return this.ledger.find((booking) => booking.key === key)?.id;
  }

  async refund(id: unknown, key: string, caller: Timer): Promise<void> {
    const fate = this.#random.chance(this.trouble / 2)
      ? this.#random.pick(['declined', 'lost', 'response lost'])
      : 'served';
    await caller.sleep(this.#random.pick([0, 0, 1000]));
    if (fate === 'declined') throw new PermanentError(`A ${PLANNED} decline.`);
    const booking = this.ledger.find((one) => one.id === id);
    if (!booking) return this.#recorder.fault(`refund of nothing: ${String(id)}`);
    if (fate !== 'lost') {
      booking.refund ??= { key, at: (this.refunds += 1) };
      this.#recorder.log(`REFUNDED #${booking.id}`);
      if (booking.refund.key !== key) this.#recorder.fault(`refunded twice: #${booking.id}`);
    }
    if (fate !== 'served') throw new TransientError(`A ${PLANNED} failure.`);
  }
}
