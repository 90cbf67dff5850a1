/** A service that books by idempotency key. It declines, loses requests and responses, and lets requests land late. */
import { PermanentError, StepNotDone, TransientError } from '../../../functions/package/index.ts';
import { hashCode } from '../../../shared/lib/hash.ts';
import type { Timer } from '../../../shared/lib/ports.ts';
import { SeededRandom } from '../../support/seeded-random.ts';

/** In the message of each error that the trial has caused on purpose. */
export const PLANNED = 'planned';

export interface Order {
  readonly key: string;
  readonly jobId: string;
  /** The job itself, or its topmost caller. */
  readonly sagaId: string;
  /** The path of the step in its program. It stays the same through a retry, a rerun and a rename. */
  readonly place: string;
  readonly isPivot: boolean;
  /** The engine must reject the step before it runs. */
  readonly isForbidden?: boolean;
  /** Whether another branch of a race around the step has ended first. */
  readonly hasLost?: (() => boolean) | undefined;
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

/** Returns the random numbers for one name. What a step draws then doesn't depend on when other steps run. */
type Dice = (name: string) => SeededRandom;

export function createDice(seed: number): Dice {
  const dice = new Map<string, SeededRandom>();
  return (name) => {
    const random = dice.get(name) ?? new SeededRandom(hashCode(`${seed} ${name}`));
    dice.set(name, random);
    return random;
  };
}

export class Bank {
  readonly ledger: Booking[] = [];
  /** The keys of the requests that were sent for a saga that had ended. */
  readonly keysAfterEnd = new Set<string>();
  /** Whether requests often take exactly as long as others, so that the order of statements decides a race. */
  hasTies = true;
  refunds = 0;
  hasSeenPivot = false;
  /** The share of the requests that go wrong. */
  trouble: number;
  #lastId = 0;
  readonly #dice: Dice;
  readonly #timer: Timer;
  readonly #recorder: Recorder;

  constructor(dice: Dice, timer: Timer, recorder: Recorder) {
    this.#dice = dice;
    this.#timer = timer;
    this.#recorder = recorder;
    this.trouble = dice('trouble').pick([0.05, 0.25, 0.5]);
  }

  /** @param caller the timer of the calling process. A request lands also if that is killed */
  async book(order: Order, caller: Timer): Promise<number> {
    const random = this.#dice(order.place);
    const fate = random.chance(this.trouble)
      ? random.weighted({ declined: 3, busy: 1, lost: 1, 'response lost': 2, late: 3 })
      : 'served';
    const tookMs = this.#drawDuration(random);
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
    const known = this.ledger.find(({ key }) => key === order.key);
    if (known !== undefined) {
      if (describeWork(known) !== describeWork(order))
        this.#recorder.fault(`different work under one key: #${known.id} ${order.place}`);
      return known.id;
    }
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
    const booking = this.ledger.find((one) => one.id === id);
    const random = this.#dice(`refund ${booking?.place}`);
    const fate = random.chance(this.trouble / 2)
      ? random.pick(['declined', 'lost', 'response lost'])
      : 'served';
    await caller.sleep(this.#drawDuration(random));
    if (fate === 'declined') throw new PermanentError(`A ${PLANNED} decline.`);
    if (!booking) return this.#recorder.fault(`refund of nothing: ${String(id)}`);
    if (fate !== 'lost') {
      booking.refund ??= { key, at: (this.refunds += 1) };
      this.#recorder.log(`REFUNDED #${booking.id}`);
      if (booking.refund.key !== key) this.#recorder.fault(`refunded twice: #${booking.id}`);
    }
    if (fate !== 'served') throw new TransientError(`A ${PLANNED} failure.`);
  }

  /** Work without an undo. It returns whether it has succeeded. A called child must never do it for a refunded order. */
  async ship({ place, basis, jobId, sagaId, hasLost }: Order, caller: Timer): Promise<boolean> {
    const random = this.#dice(place);
    const hasSucceeded = random.chance(0.5);
    const isRefunded = () => this.ledger.some(({ id, refund }) => refund && basis.includes(id));
    const wasRefunded = isRefunded();
    await caller.sleep(this.#drawDuration(random));
    // No job waits for a loser that has neither an undo nor a check, so only the start of its request counts.
    if (jobId !== sagaId && (hasLost?.() ? wasRefunded : isRefunded()))
      this.#recorder.fault(`shipped after a refund: ${place}`);
    return hasSucceeded;
  }

  #drawDuration(random: SeededRandom): number {
    return this.hasTies ? random.pick([0, 0, 200, 2000]) : random.between(1, 2000);
  }
}

function describeWork({ jobId, place, basis }: Order): string {
  return `${jobId} ${place} ${basis.join()}`;
}
