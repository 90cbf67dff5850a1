import pg from 'pg';

import { createTypeParsers } from '../../../../shared/database/driver.ts';
import type { Sql, SqlRow } from '../../../../shared/lib/ports.ts';
import type { Connection, Connections } from './connections.ts';
import { moveCall } from './simulated-clock.ts';

/** Postgres then soon notices two sessions that wait for each other. */
const SETTINGS = `set deadlock_timeout = '20ms'; set statement_timeout = '20s'; set client_min_messages = error`;
const CUT = /connection|ECONN|EPIPE|socket/i;
const ROW_TYPES = createTypeParsers(pg.types);

/** The time that has passed for the actors, but not yet on the clock of the database. */
export interface Time {
  /** Milliseconds since the last call. */
  passed(): number;
}

/** The connection of an actor. It is opened when needed, and again after it was cut. */
export class Session {
  readonly #connections: Connections;
  readonly #randomSeed: () => number;
  readonly #time: Time;
  readonly #settings: string;
  #connection: Connection | undefined;
  #open = false;

  /**
   * @param randomSeed seed for `random()` in the routines, from -1 to 1; called once per connection
   * @param durable whether commits must survive a crash of the server
   */
  constructor(connections: Connections, time: Time, randomSeed: () => number, durable: boolean) {
    this.#connections = connections;
    this.#time = time;
    this.#settings = durable ? SETTINGS : `${SETTINGS}; set synchronous_commit = off`;
    this.#randomSeed = randomSeed;
  }

  /** 0 while there is no connection. */
  get pid(): number {
    return this.#connection?.pid ?? 0;
  }

  /** Whether a transaction is open. */
  get isOpen(): boolean {
    return this.#open;
  }

  /** Begins a transaction. All statements until `commit` belong to it. */
  async begin(isolation: 'read committed' | 'repeatable read' = 'read committed'): Promise<void> {
    const { client } = (this.#connection ??= await this.#connect());
    this.#open = true;
    await client.query(
      `begin isolation level ${isolation}; select ${this.#move()};
       select set_config('virtual.started', virtual.clock()::text, true)`,
    );
  }

  async commit(): Promise<void> {
    await this.#held().client.query(`select ${this.#move()}; commit`);
    this.#open = false;
  }

  /** Rolls the open transaction back, if there is one. */
  async rollback(): Promise<void> {
    if (!this.#open) return;
    this.#open = false;
    await this.#connection?.client.query('rollback').catch(() => this.close());
  }

  /** Runs the operations of shared/ inside the open transaction. */
  readonly sql: Sql = {
    query: async <Row extends SqlRow>(text: string, values: readonly unknown[]): Promise<Row[]> => {
      const { client } = this.#held();
      const config = { text, values: [...values], types: ROW_TYPES, queryMode: 'extended' };
      return (await client.query<Row>(config)).rows;
    },
  };

  #move(): string {
    return moveCall(this.#time.passed());
  }

  /** Rolls back and returns the connection, so that other actors can use it. */
  async release(): Promise<void> {
    await this.rollback();
    const connection = this.#connection;
    this.#connection = undefined;
    if (connection !== undefined) this.#connections.give(connection);
  }

  /** Drops a connection that was cut. */
  close(): void {
    const connection = this.#connection;
    this.#connection = undefined;
    this.#open = false;
    // Do not wait: a server that is gone does not answer.
    connection?.client.end().catch(() => undefined);
  }

  async #connect(): Promise<Connection> {
    const connection = await this.#connections.take();
    await connection.client.query(
      `reset all; ${this.#settings}; select setseed(${this.#randomSeed()})`,
    );
    return connection;
  }

  #held(): Connection {
    if (this.#connection === undefined) throw new Error('the connection was cut');
    return this.#connection;
  }
}

/** Whether the caller should retry: the connection broke, or the database asked for a retry. */
export function isRetryable(error: unknown): boolean {
  if (error instanceof pg.DatabaseError) {
    return /^(?:40001|40P01|55P03|57P0\d|08\w{3})$/.test(error.code ?? '');
  }
  return error instanceof Error && CUT.test(error.message);
}
