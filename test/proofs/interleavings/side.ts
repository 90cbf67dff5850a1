/**
 * A *side* is one of the two calls in a race. A call may consist of several transactions, and each waits until the race starts it.
 * Only one side runs at a time, so the same plan always gives the same interleaving.
 */
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';

import { App } from './app.ts';
import type { Call, Memory, Row, Session, TransactionOptions } from './app.ts';
import { HAS_TIMEOUT, PAUSED } from './gaps.ts';
import { TICK } from './stage.ts';

/** Where a side stops once: at a gap with this name, or at its n-th gap, counted from 1. */
export type Stop = string | number;

/** Each transaction that has written has two more gaps: before its deferred triggers, and after them. */
export const BEFORE_COMMIT = 'before its commit';
export const IN_COMMIT = 'inside its commit';

type State =
  /** Its JavaScript or one of its statements is running. */
  | 'running'
  /** It wants to begin a transaction. */
  | 'ready'
  | 'paused'
  /** It waits for a lock of the other side, which is paused. */
  | 'blocked'
  /** It was told that its job is locked, and tries again when the other side is done. */
  | 'giving way'
  | 'done';

export interface Transaction {
  readonly text: string;
  /** True if the app's own code could keep it open for long. */
  readonly isOfApp: boolean;
  /** When it began and ended, as a count of such moments in the race. */
  readonly beganAt: number;
  endedAt: number;
}

export interface Wait {
  /** How many gaps the side had passed. */
  readonly gaps: number;
  readonly transaction: Transaction;
  readonly hasTimeout: boolean;
  /** True if the other side was an open transaction of the app, whose calls had all returned. */
  readonly isForApp: boolean;
}

/** What the two sides of a race share. */
export interface Shared {
  readonly admin: pg.Client;
  readonly memory: Memory;
  /** True if a wait with a short `lock_timeout` fails, instead of lasting until the other side commits. */
  readonly isImpatient: boolean;
  moments: number;
  onChange: () => void;
}

/**
 * An impatient side's wait ends by itself. If it doesn't, its statement has left the routine with the timeout, and the race is the
 * same as the patient one.
 */
const IMPATIENT_MS = 200;

export class Side implements Session {
  state: State = 'running';
  /** The gaps that it has passed, in order. */
  readonly trace: string[] = [];
  readonly transactions: Transaction[] = [];
  readonly warnings: string[] = [];
  pausedAt: string | undefined;
  /** True if it was paused in or after its deferred triggers. */
  wasPausedInCommit = false;
  /** Its first wait for the other side. */
  wait: Wait | undefined;
  /** What the call returned, if that is a string, or its error. */
  answer = '-';
  readonly #client: pg.Client;
  readonly #shared: Shared;
  readonly #stop: Stop;
  #hasTimeout = false;
  #goOn = (): void => undefined;

  constructor(client: pg.Client, shared: Shared, call: Call, stop: Stop = 'never') {
    this.#client = client;
    this.#shared = shared;
    this.#stop = stop;
    client.removeAllListeners('notice').on('notice', ({ severity, message = '' }) => {
      if (severity === 'WARNING') this.warnings.push(message);
      else if (message === PAUSED) this.#onPaused();
      else {
        this.#hasTimeout = message.endsWith(HAS_TIMEOUT);
        this.trace.push(message.replace(HAS_TIMEOUT, ''));
      }
    });
    void call(new App(this, shared.memory))
      .catch((error: pg.DatabaseError) => `ERROR ${error.code} ${error.message}`)
      .then((answer) => {
        if (typeof answer === 'string') this.answer = answer;
        this.#become('done');
      });
  }

  get pid(): number {
    return getPid(this.#client);
  }

  async query(text: string, { isOfApp = false, onBegin }: TransactionOptions = {}): Promise<Row[]> {
    await this.#waitAs('ready');
    onBegin?.();
    const shared = this.#shared;
    const transaction = { text, isOfApp, beganAt: (shared.moments += 1), endedAt: Infinity };
    this.transactions.push(transaction);
    const stop = this.pausedAt === undefined ? this.#stop : 'never';
    const gap = (name: string) =>
      `select gaps.at('${name}') where pg_current_xact_id_if_assigned() is not null`;
    try {
      const results = await this.#client.query<Row>(`
        begin;
        ${TICK}, set_config('gaps.stop', '${stop}', true), set_config('gaps.is_impatient', '${shared.isImpatient}', true),
          setval('pg_temp.gaps', ${this.trace.length + 1}, false);
        ${text};
        ${gap(BEFORE_COMMIT)}; set constraints all immediate; ${gap(IN_COMMIT)};
        commit`);
      return (results as unknown as pg.QueryResult<Row>[])[2]?.rows ?? [];
    } catch (error) {
      await this.#client.query('rollback');
      throw error;
    } finally {
      transaction.endedAt = shared.moments += 1;
    }
  }

  async giveWay(): Promise<void> {
    // No serial order has the refused transaction.
    this.transactions.pop();
    await this.#waitAs('giving way');
  }

  /** Lets a side that is ready, or has given way, go on. */
  start(): void {
    this.state = 'running';
    this.#goOn();
  }

  /** Ends the side's pause. The other side may be waiting for its locks, and so may go on too. */
  async resume(other: Side): Promise<void> {
    this.state = 'running';
    if (other.state === 'blocked') other.state = 'running';
    await this.#shared.admin.query(`select pg_advisory_unlock(1, ${this.pid})`);
  }

  /** Resolves when neither side is running. */
  static async settle(sides: readonly [Side, Side]): Promise<void> {
    const shared = sides[0].#shared;
    for (let waitedMs = 0, ms = 2; ; ms = Math.min(ms + 1, 20)) {
      const running = sides.find(({ state }) => state === 'running');
      if (running === undefined) return;
      const changed = new Promise<void>((resolve) => (shared.onChange = resolve));
      const paused = sides.find(({ state }) => state === 'paused');
      // Postgres doesn't announce that a statement waits for a lock, so we have to ask.
      if (!(await Promise.race([changed, ...(paused ? [sleep(ms, true)] : [])]))) continue;
      waitedMs += ms;
      if (shared.isImpatient && running.#hasTimeout && waitedMs < IMPATIENT_MS) continue;
      const { rowCount } = await shared.admin.query({
        name: 'is_blocked',
        text: 'select where $2::int = any (pg_blocking_pids($1::int))',
        values: [running.pid, paused?.pid],
      });
      if (rowCount === 0 || paused === undefined) continue;
      // Its last notices were sent before it began to wait, but we may not have read them yet.
      await setImmediate();
      if (running.state === 'running') running.#onBlocked(paused);
    }
  }

  #onPaused(): void {
    this.pausedAt = this.trace.at(-1);
    const earlier = this.trace.slice(0, -1);
    this.wasPausedInCommit = earlier.lastIndexOf(BEFORE_COMMIT) > earlier.lastIndexOf(IN_COMMIT);
    this.#become('paused');
  }

  #onBlocked(by: Side): void {
    this.state = 'blocked';
    this.wait ??= {
      gaps: this.trace.length,
      transaction: this.transactions.at(-1) as Transaction,
      hasTimeout: this.#hasTimeout,
      isForApp: by.pausedAt === BEFORE_COMMIT && by.transactions.at(-1)?.isOfApp === true,
    };
  }

  #waitAs(state: State): Promise<void> {
    const waiting = new Promise<void>((resolve) => (this.#goOn = resolve));
    this.#become(state);
    return waiting;
  }

  #become(state: State): void {
    this.state = state;
    this.#shared.onChange();
  }
}

export function getPid(client: pg.Client): number {
  return Reflect.get(client, 'processID') as number;
}
