/**
 * Interfaces of everything that `shared/` needs from its platform: time, randomness, ids, the database, logs.
 * Code in `shared/` must not read a clock, a random source or the environment in any other way.
 */

/** Clock of this process. It never decides who holds a lease: only the database clock does. */
export interface Clock {
  /** Milliseconds since the Unix epoch. */
  now(): number;
}

/** Pauses and time-outs that the caller can cancel. */
export interface Timer {
  /** Resolves after `milliseconds`, or rejects with the signal's reason when it aborts first. */
  sleep(milliseconds: number, signal?: AbortSignal): Promise<void>;
  /**
   * Calls `fire` after `milliseconds`, and returns a function that cancels the call. Use it for time-outs: nearly all of them
   * are cancelled, and aborting a `sleep` takes much more processor time.
   */
  after(milliseconds: number, fire: () => void): () => void;
  /** Resolves in the next turn of the event loop. Default: `sleep(0)`, which takes a millisecond in Node. */
  turn?(): Promise<void>;
}

/** Random numbers for jitter, not for secrets. */
export interface Random {
  /** A number in [0, 1). */
  next(): number;
}

export interface Ids {
  /** A UUID version 7 (RFC 9562). These ids sort by time, so that new rows go to the end of an index. */
  uuidv7(): string;
}

/** What code needs that waits: the time, pauses, and a log for what goes wrong meanwhile. */
export interface WaitPorts {
  readonly clock: Clock;
  readonly timer: Timer;
  readonly log: Logger;
}

/** The only types of SQL parameters, because every driver sends them in the same way. */
export type SqlValue = string | number | boolean | null;

/** A row as the driver returns it: 64-bit integers are strings, `jsonb` is parsed, `timestamptz` is a `Date`. */
export type SqlRow = Record<string, unknown>;

export interface SqlOptions {
  /** Aborts the statement. The outcome of an aborted write is unknown. */
  readonly signal?: AbortSignal;
  /** @internal A job loses its lease if this statement waits too long. So it gets a spare connection when a pool is full. */
  readonly isUnderLease?: boolean;
  /** @internal Stands before each attempt, also the first, on a host that limits their number. */
  readonly breaker?: CircuitBreaker;
}

export interface CircuitBreaker {
  /** Waits until an attempt may be sent. Rejects if the signal aborts. */
  admit(signal?: AbortSignal): Promise<void>;
  /** Takes the outcome of an attempt. */
  record(isDatabaseUp: boolean): void;
}

/**
 * Runs single statements, each in its own transaction. It retries after serialization failures, deadlocks, lock time-outs
 * and unknown outcomes, so **every statement must be idempotent**.
 */
export interface Sql {
  /** The app's `schema` option. `query` substitutes it for the schema name `leasehold`. */
  readonly schema?: string | undefined;
  /** Identifies this database without a query. It contains no password. */
  readonly address?: string | undefined;
  query<Row extends SqlRow>(
    text: string,
    values: readonly SqlValue[],
    options?: SqlOptions,
  ): Promise<Row[]>;
}

export type LogFields = Readonly<Record<string, string | number | boolean | null | undefined>>;

/** Structured log. `event` names are public and in snake_case. Fields never contain payloads or secrets: pass errors through `errorFields`. */
export interface Logger {
  /** Only `ctx.log.debug` writes here. */
  debug?(event: string, fields?: LogFields): void;
  info(event: string, fields?: LogFields): void;
  warn(event: string, fields?: LogFields): void;
  error(event: string, fields?: LogFields): void;
}

/** Notifies the readers of the event log about new events. A notice is only a hint: it may get lost or arrive twice. */
export interface EventFeed {
  /** Call this after the commit. It never fails, and returns at once. */
  changed(): void;
}

/** Sends the requests of handlers and of the relay. */
export interface Outbound {
  /** @param options.addresses connect to one of these and don't resolve the name again; only used if there is a `lookup` */
  fetch(request: Request, options?: { readonly addresses?: readonly string[] }): Promise<Response>;
  /**
   * Gives all addresses of a host name. Some runtimes cannot resolve names, such as Workers; their platform rejects private
   * addresses itself. Then we check only the text of the name.
   */
  lookup?(host: string): Promise<readonly string[]>;
}
