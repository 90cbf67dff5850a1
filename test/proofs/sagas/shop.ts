/**
 * A random shop, where sagas meet the people and events around them. Orders are placed and
 * withdrawn through each door, people retry and hurry whatever they see, and a deploy changes the
 * schema of a result. It uses only the public API, one call at a time, and is judged by what the
 * shop wants:
 *
 * - An order is paid once, and only if it ships. A withdrawn order ships nothing more.
 * - An order that has shipped whole is refunded only if it is withdrawn.
 * - The ledger hears each order once and in order, and each order gets one receipt.
 * - A provider that has asked for a pause isn't called, unless a person says so.
 * - A progress bar never runs backwards, and no result shows a field that its schema hides.
 */
import type pg from 'pg';

import { leasehold } from '../../../functions/package/node.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import { LEASEHOLD_AUTH_SECRET, signToken } from '../../support/app.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { defineShop, DOOR_CODE, Outside, placed, withdrawn } from './shop-app.ts';
import type { ShopPlan } from './shop-app.ts';
import { clear } from './trial.ts';

const MOVES = {
  place: 3,
  repeat: 2,
  work: 6,
  wait: 4,
  withdraw: 1,
  retry: 1.5,
  runRetries: 2,
  runNow: 1.5,
  deploy: 1,
};
const DOORS = ['code', 'code without the listeners', 'HTTP', 'SQL'] as const;
const ROUNDS = 30;
const MAX_ORDERS = 3;
const LAST_ROUNDS = 8;

export class Shop {
  readonly counts: Record<string, number> = {};
  readonly #lines: string[] = [];
  readonly #pool: pg.Pool;
  readonly #random: SeededRandom;
  readonly #plan: ShopPlan;
  readonly #outside: Outside;
  /** The id of each order's event. */
  readonly #orders = new Map<string, string>();
  /** The orders that a person has given up, because the result of a parcel didn't fit. */
  readonly #givenUp = new Set<string>();
  readonly #progress = new Map<string, number>();
  readonly #web;
  #version = 1;
  #jobs;

  /** @param pool of a database with a paused clock, which nothing else uses meanwhile */
  constructor(pool: pg.Pool, seed: number) {
    const random = (this.#random = new SeededRandom(seed));
    this.#pool = pool;
    process.env['LEASEHOLD_AUTH_SECRET'] = LEASEHOLD_AUTH_SECRET;
    this.#plan = {
      refund: random.pick(['undo', 'undo', 'onCancel', 'both hooks'] as const),
      shipping: random.pick(['step', 'call', 'call', 'joins'] as const),
      cardAttempts: random.between(1, 2),
    };
    this.#outside = new Outside(random.fork(), (what) => this.#count(what));
    this.#web = this.#createApp({ name: 'web', jobs: [] });
    this.#jobs = this.#createShop();
  }

  get faults(): string[] {
    return this.#outside.faults;
  }

  /** All that has happened, for whoever looks into a fault. */
  get story(): string {
    return [JSON.stringify(this.#plan), ...this.#lines].join('\n');
  }

  async run(): Promise<this> {
    await clear(this.#pool, Date.now());
    await this.#jobs.runDue();
    await this.#move('place');
    for (let round = 0; round < ROUNDS && this.faults.length === 0; round += 1)
      await this.#move(this.#random.weighted(MOVES));
    this.#outside.isCalm = true;
    for (let round = 0; round < LAST_ROUNDS && this.faults.length === 0; round += 1) {
      await this.#wait(300_000);
      await this.#work();
      if (!(await this.#giveUpEscalated())) break;
    }
    if (this.faults.length === 0) await this.#judge();
    return this;
  }

  async #move(move: keyof typeof MOVES): Promise<unknown> {
    const [jobs, random, outside] = [this.#jobs, this.#random, this.#outside];
    const order = random.pick([...this.#orders.keys()]) ?? '';
    this.#count(move);
    switch (move) {
      case 'place': {
        if (this.#orders.size === MAX_ORDERS) return undefined;
        const [next, id] = [`${this.#orders.size + 1}`, webIds.uuidv7()];
        this.#orders.set(next, id);
        return await this.#publish(placed, next, id);
      }
      case 'repeat':
        return await this.#publish(placed, order, this.#orders.get(order));
      case 'work':
        return await this.#work();
      case 'wait':
        return await this.#wait(random.pick([5000, 20_000, 20_000, 70_000]));
      case 'withdraw':
        outside.withdrawn.add(order);
        return await this.#publish(withdrawn, order);
      case 'retry':
        // The shop knows that a retry after a refund by `onDead` would ship for free.
        return this.#plan.refund === 'both hooks' || jobs.retryMany({ where: { queue: 'order' } });
      case 'runRetries':
        return await jobs.runRetries({ where: { queue: random.pick(['order', 'parcel']) } });
      case 'runNow': {
        const job = random.pick((await jobs.list({ state: ['retrying', 'scheduled'] })).jobs);
        if (job?.type === 'receipt') outside.pauses.clear();
        return job && (await jobs.reschedule(job.id, { runAt: new Date(0) }));
      }
      case 'deploy':
        this.#version += 1;
        return (this.#jobs = this.#createShop());
    }
  }

  async #publish(event: typeof placed, order: string, id = webIds.uuidv7()): Promise<unknown> {
    const door = this.#random.pick(DOORS);
    const [{ type }, payload] = [event, { order }];
    this.#count(`event through ${door}`);
    this.#lines.push(`  ${type} ${order}`);
    if (door === 'SQL') {
      const values = [id, type, payload, event === withdrawn ? order : null];
      return await this.#pool.query('select leasehold.publish_event($1, $2, $3, $4)', values);
    }
    if (door !== 'HTTP')
      return await (door === 'code' ? this.#jobs : this.#web).publish(event, payload, { id });
    const token = await signToken('outbox', { claims: { events: 'all' } });
    const request = new Request('https://shop.test/leasehold/v1/events', {
      method: 'POST',
      headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
      body: JSON.stringify({ id, type, payload }),
    });
    const response = await this.#jobs.fetch(request);
    return response.ok || this.faults.push(`event refused: ${await response.text()}`);
  }

  async #work(): Promise<void> {
    await this.#jobs.runDue();
    if (this.#plan.shipping !== 'joins') return;
    for (const { id } of (await this.#jobs.list({ type: 'order' })).jobs) {
      const { children } = (await this.#jobs.get(id)) ?? {};
      const ended = children ? children.succeeded + children.dead + children.cancelled : 0;
      if (children && ended < (this.#progress.get(id) ?? 0))
        this.faults.push(`progress runs backwards: ${JSON.stringify(children)}`);
      this.#progress.set(id, ended);
    }
  }

  async #wait(ms: number): Promise<void> {
    this.#outside.now += ms;
    await advanceClock(this.#pool, ms);
  }

  /** Withdraws each order that waits for a person. Returns true if any job has yet to end. */
  async #giveUpEscalated(): Promise<boolean> {
    const { jobs } = await this.#jobs.list({ limit: 100 });
    for (const { id, state } of jobs) {
      if (state !== 'escalated') continue;
      const job = await this.#jobs.get(id);
      const { order } = Object(job?.payload) as { order: string };
      this.#count('a result that needs a person');
      if (!this.#isPaid(order) && !this.#outside.withdrawn.has(order))
        this.faults.push(`refunded before a person has decided: ${order}`);
      this.#givenUp.add(order);
      await this.#publish(withdrawn, order);
    }
    return jobs.some(({ state }) => !['succeeded', 'cancelled', 'dead'].includes(state));
  }

  async #judge(): Promise<void> {
    const { charges, parcels, heard, mailed } = this.#outside;
    const orders = [...this.#orders.keys()];
    if (heard.join() !== orders.join()) this.faults.push(`the ledger has heard ${heard.join()}`);
    if (mailed.toSorted().join() !== orders.join())
      this.faults.push(`receipts went to ${mailed.join()}`);
    // The web app has no schema that could drop the field on reading.
    for (const { id } of (await this.#web.list({ state: 'succeeded', limit: 100 })).jobs)
      if (JSON.stringify(await this.#web.get(id)).includes(DOOR_CODE))
        this.faults.push(`a result shows the door code: ${id}`);
    for (const order of orders) {
      const fault = (what: string): void => void this.faults.push(`${what}: ${order}`);
      const { jobs } = await this.#jobs.list({ tag: `order:${order}` });
      const standing = charges.filter((one) => one.order === order && !one.isRefunded);
      const hasShipped = parcels.some((one) => one.order === order);
      const isWithdrawn = this.#outside.withdrawn.has(order) || this.#givenUp.has(order);
      const state = jobs[0]?.state;
      this.#count(`end: ${state}`);
      if (jobs.length !== 1) fault(`${jobs.length} jobs have the tag of one order`);
      if (standing.length > 1) fault('charged twice');
      else if (hasShipped && standing.length === 0 && !isWithdrawn) fault('shipped and refunded');
      else if (standing.length === 0 || state === 'succeeded') continue;
      else if (isWithdrawn) fault('withdrawn without a refund');
      // Only a dead order may keep its charge, because a person still sees it.
      else if (state !== 'dead') fault('charged for nothing');
    }
  }

  #isPaid(order: string): boolean {
    return this.#outside.charges.some((one) => one.order === order && !one.isRefunded);
  }

  #createShop() {
    const options = defineShop(this.#plan, this.#outside, this.#version);
    return this.#createApp({ name: 'shop', version: `${this.#version}`, ...options });
  }

  #createApp(options: Parameters<typeof leasehold>[0]) {
    const log = (event: string, fields?: object): void =>
      void this.#lines.push(`  ${event} ${JSON.stringify(fields).slice(0, 200)}`);
    const logger = { info: () => undefined, warn: log, error: log };
    return leasehold({ ...NO_GRACE, database: this.#pool, logger, ...options });
  }

  #count(what: string): void {
    this.#lines.push(`${this.#outside.now} ${what}`);
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }
}
