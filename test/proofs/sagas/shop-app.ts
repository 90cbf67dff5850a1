/** The jobs of a random shop, and the world outside that they deal with. See `shop.ts`. */
import { z } from 'zod';

import {
  defineEvent,
  defineJob,
  defineLimit,
  PermanentError,
  RetryAfter,
  TransientError,
} from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import type { SeededRandom } from '../../support/seeded-random.ts';

export interface ShopPlan {
  /** What gives the money back if an order is withdrawn. */
  readonly refund: 'undo' | 'onCancel' | 'both hooks';
  /** An order ships in a step, in a called child, or in pages of parcels that it joins together. */
  readonly shipping: 'step' | 'call' | 'joins';
  readonly cardAttempts: number;
}

interface Charge {
  readonly order: string;
  readonly key: string;
  /** The time at which the request reaches the bank. */
  readonly at: number;
  isRefunded?: true;
}

/** The carrier returns it, but no schema has it. */
export const DOOR_CODE = 'open sesame';
const PAGES = [3, 1, 2];
/** Less than the default `settleTime`. */
const LATE_MS = 50_000;
const PAUSE_MS = 120_000;

/**
 * The bank, the carrier, the mail provider and the ledger. Jobs run only while `now` stands still.
 */
export class Outside {
  now = 0;
  readonly charges: Charge[] = [];
  readonly parcels: { readonly order: string; readonly key: string }[] = [];
  readonly withdrawn = new Set<string>();
  readonly heard: string[] = [];
  readonly mailed: string[] = [];
  /** By order: until when the mail provider has asked not to be called. */
  readonly pauses = new Map<string, number>();
  readonly faults: string[] = [];
  isCalm = false;
  readonly #random: SeededRandom;
  readonly #count: (what: string) => void;

  constructor(random: SeededRandom, count: (what: string) => void) {
    this.#random = random;
    this.#count = count;
  }

  charge(order: string, key: string, fates: Readonly<Record<string, number>>): string {
    const fate = this.#draw('charge', order, fates);
    if (fate === 'declined' && !this.charges.some((one) => one.key === key))
      throw new PermanentError('Declined.');
    if (fate !== 'lost' && !this.charges.some((one) => one.key === key))
      this.charges.push({ order, key, at: this.now + (fate === 'late' ? LATE_MS : 0) });
    if (this.find(key) === undefined) throw new TransientError('No response.');
    return key;
  }

  find(key: string): string | undefined {
    return this.charges.find((one) => one.key === key && one.at <= this.now)?.key;
  }

  refund(matches: (charge: Charge) => boolean): void {
    for (const charge of this.charges.filter(matches)) charge.isRefunded = true;
  }

  /** Returns a tracking number, which the carrier sometimes forgets. */
  ship(order: string, key: string): string | null {
    const fate = this.#draw('parcel', order, { served: 5, untracked: 1, busy: 2, closed: 2 });
    if (this.parcels.some((one) => one.key === key)) return key;
    if (fate === 'closed') throw new PermanentError('The depot is closed.');
    if (fate === 'busy') throw new TransientError('The depot is busy.');
    this.parcels.push({ order, key });
    return fate === 'untracked' ? null : key;
  }

  mail(order: string): void {
    if (this.now < (this.pauses.get(order) ?? 0))
      this.faults.push(`called during a pause: ${order}`);
    if (this.isCalm || this.#random.chance(0.4)) return void this.mailed.push(order);
    this.#count('mail: 429');
    this.pauses.set(order, this.now + PAUSE_MS);
    throw new RetryAfter(`${PAUSE_MS} ms`);
  }

  #draw(what: string, order: string, fates: Readonly<Record<string, number>>): string {
    if (this.withdrawn.has(order)) this.faults.push(`${what} for a withdrawn order: ${order}`);
    const fate = this.isCalm ? 'served' : this.#random.weighted(fates);
    this.#count(`${what}: ${fate}`);
    return fate;
  }
}

const schema = z.object({ order: z.string() });
const key = ({ order }: z.output<typeof schema>): string => order;
export const placed = defineEvent({ type: 'placed', schema });
export const withdrawn = defineEvent({ type: 'withdrawn', schema, key });

/** @param version from version 2 on, the result of a parcel has one more field */
export function defineShop(plan: ShopPlan, outside: Outside, version: number) {
  const mails = defineLimit({ name: 'mails', concurrency: 10 });
  const refund = defineJob({
    type: 'refund',
    find: ({ undoes }) => outside.find(undoes.idempotencyKey),
    run: ({ undoes }) => outside.refund((charge) => charge.key === undoes.result),
  });
  const tracked = z.object({ tracking: z.string() });
  const parcel = defineJob({
    type: 'parcel',
    schema,
    run: ({ payload }, ctx) => {
      const tracking = outside.ship(payload.order, ctx.idempotencyKey) as string;
      const row = { tracking, doorCode: DOOR_CODE };
      return version > 1 ? { ...row, carrier: 'post' } : row;
    },
  }).returns(version > 1 ? tracked.extend({ carrier: z.string() }) : tracked);
  const refundOrder = ({ payload }: { readonly payload: { readonly order: string } }): void =>
    outside.refund((charge) => charge.order === payload.order);
  const order = defineJob({
    type: 'order',
    on: [placed],
    tags: ({ order: id }) => [`order:${id}`],
    cancelOn: [{ event: withdrawn, key }],
    ...(plan.refund !== 'undo' && { onCancel: refundOrder }),
    ...(plan.refund === 'both hooks' && { onDead: refundOrder }),
    run: async ({ payload }, ctx) => {
      await pay(ctx, 'card', payload.order).catch(() => pay(ctx, 'wallet', payload.order));
      await ship(ctx, payload.order);
    },
  });
  const ledger = defineJob({
    type: 'ledger',
    on: [placed],
    orderingKey: () => 'all',
    run: ({ payload }) => void outside.heard.push(payload.order),
  });
  const receipt = defineJob({
    type: 'receipt',
    on: [placed],
    limit: mails,
    maxAttempts: 1,
    run: ({ payload }) => outside.mail(payload.order),
  });
  return { jobs: [order, ledger, receipt, parcel, refund], limits: [mails] } as const;

  function pay(ctx: JobContext, name: 'card' | 'wallet', id: string): Promise<string> {
    const fates = name === 'card' ? { served: 3, declined: 1, lost: 1, late: 3 } : { served: 1 };
    return ctx.step(name, (step) => outside.charge(id, step.idempotencyKey, fates), {
      maxAttempts: plan.cardAttempts,
      check: (step) => outside.find(step.idempotencyKey),
      ...(plan.refund === 'undo' && { undo: refund.job() }),
    });
  }

  async function ship(ctx: JobContext, id: string): Promise<unknown> {
    if (plan.shipping === 'step')
      return await ctx.step('ship', (step) => outside.ship(id, step.idempotencyKey));
    if (plan.shipping === 'call') return await ctx.call('ship', parcel, { order: id });
    for (const [page, length] of PAGES.entries()) {
      const job = () => parcel.job({ order: id }, { delay: `${20 * page + 1} s` });
      await ctx.spawn(`page ${page}`, Array.from({ length }, job));
    }
    return await Promise.all(
      PAGES.map((_, page) => ctx.join(`page ${page}`, { onDeadChild: 'continue' })),
    );
  }
}
