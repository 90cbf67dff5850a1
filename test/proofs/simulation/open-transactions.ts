import pg from 'pg';
import { beginAtClock } from '../../support/clock.ts';

export type Row = Record<string, string | null>;

interface Slot {
  readonly client: pg.PoolClient;
  readonly pid: number;
  open: boolean;
  repeatable: boolean;
  /** Whether it may have written a row of watermarks. */
  claimed: boolean;
  /** The statement that waits for a lock of another transaction. */
  waiting: Promise<unknown> | undefined;
}

const SLOTS = 3;
/** Locks of the other transactions are held until a later step, so waiting longer would not help. */
const LOCK_TIMEOUT_MS = 20;
const SETTINGS = `set lock_timeout = ${LOCK_TIMEOUT_MS}; set statement_timeout = '10s'`;

/**
 * Transactions that stay open from step to step, in slots 1 to 3. Slot 0 has no transaction: there each statement
 * commits at once.
 */
export class OpenTransactions {
  readonly #pool: pg.Pool;
  readonly #slots: Slot[] = [];

  private constructor(pool: pg.Pool) {
    this.#pool = pool;
  }

  static async create(pool: pg.Pool): Promise<OpenTransactions> {
    const all = new OpenTransactions(pool);
    while (all.#slots.length < SLOTS) {
      const client = await pool.connect();
      await client.query(SETTINGS);
      const { rows } = await client.query<{ pid: number }>('select pg_backend_pid() as pid');
      all.#slots.push({ client, pid: rows[0]?.pid ?? 0, ...CLOSED, waiting: undefined });
    }
    return all;
  }

  /** Whether an open transaction has claimed, and so may have written watermarks. */
  get someoneClaimed(): boolean {
    return this.#slots.some(({ open, claimed }) => open && claimed);
  }

  isRepeatable(slot: number): boolean {
    return slot > 0 && this.#slot(slot).repeatable;
  }

  async open(number: number, isolation: 'read committed' | 'repeatable read'): Promise<boolean> {
    const slot = this.#slot(number);
    if (slot.open) return false;
    slot.open = true;
    slot.repeatable = isolation === 'repeatable read';
    await beginAtClock(slot.client, isolation);
    return true;
  }

  /**
   * Runs a statement. Returns undefined if it was refused, because another transaction holds or has changed what it
   * needs.
   */
  async run(number: number, text: string, values: readonly unknown[]): Promise<Row[] | undefined> {
    if (number === 0) return await this.#runAlone(text, values);
    const slot = this.#slot(number);
    if (slot.waiting !== undefined) return undefined;
    await this.open(number, 'read committed');
    if (/claim\(/.test(text)) slot.claimed = true;
    try {
      return (await slot.client.query<Row>(text, [...values])).rows;
    } catch (error) {
      expectRefusal(error);
      await this.end(number, 'rollback');
      return undefined;
    }
  }

  async #runAlone(text: string, values: readonly unknown[]): Promise<Row[] | undefined> {
    const client = await this.#pool.connect();
    try {
      await client.query(SETTINGS);
      return (await client.query<Row>(text, [...values])).rows;
    } catch (error) {
      expectRefusal(error);
      return undefined;
    } finally {
      client.release();
    }
  }

  /** Opens a transaction with a statement that may wait for a lock without a time limit. */
  async runWaiting(number: number, text: string, values: readonly unknown[]): Promise<void> {
    if (!(await this.open(number, 'read committed'))) return;
    const slot = this.#slot(number);
    const { client } = slot;
    await client.query('set local lock_timeout = 0');
    slot.waiting = client.query(text, [...values]).then(
      () => client.query(`set local lock_timeout = ${LOCK_TIMEOUT_MS}`),
      async (error: unknown) => {
        expectRefusal(error);
        await client.query('rollback');
        slot.open = false;
      },
    );
    await this.#untilIdle(slot);
  }

  async end(number: number, how: 'commit' | 'rollback'): Promise<void> {
    const slot = this.#slot(number);
    if (!slot.open || slot.waiting !== undefined) return;
    Object.assign(slot, CLOSED);
    await slot.client.query(how);
    for (const other of this.#slots) if (other.waiting !== undefined) await this.#untilIdle(other);
  }

  async commitAll(): Promise<void> {
    while (this.#slots.some(({ open }) => open)) {
      for (let slot = 1; slot <= SLOTS; slot += 1) await this.end(slot, 'commit');
    }
  }

  async close(): Promise<void> {
    for (let slot = 1; slot <= SLOTS; slot += 1) await this.end(slot, 'rollback');
    for (const { client, waiting } of this.#slots) {
      await waiting;
      await client.query('rollback; reset all');
      client.release();
    }
  }

  /** Resolves when the statement of a slot has ended, or when it waits for a lock again. */
  async #untilIdle(slot: Slot): Promise<void> {
    let done = false;
    void slot.waiting?.then(() => (done = true));
    for (;;) {
      const { rows } = await this.#pool.query<{ waits: boolean }>(
        'select cardinality(pg_blocking_pids($1)) > 0 as waits',
        [slot.pid],
      );
      if (done) {
        slot.waiting = undefined;
        return;
      }
      if (rows[0]?.waits === true) return;
    }
  }

  #slot(number: number): Slot {
    const slot = this.#slots[number - 1];
    if (slot === undefined) throw new Error(`no slot ${number}`);
    return slot;
  }
}

const CLOSED = { open: false, repeatable: false, claimed: false };

/** Allows a lock timeout, a serialization failure, a deadlock, or a limit at repeatable read. Other errors are thrown. */
function expectRefusal(error: unknown): void {
  const code = error instanceof pg.DatabaseError ? error.code : undefined;
  if (!['55P03', '40001', '40P01', 'LH001'].includes(code ?? '')) throw error;
}
