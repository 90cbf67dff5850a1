import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';

import { errorCode, rejected } from '../../cli/errors.ts';
import { WRITER_LOCKS } from '../guard.ts';

/** The phases of a move, in their order. After an error up to `copied`, the move continues with `undoing`. */
export type Phase =
  'history' | 'live' | 'frozen' | 'copied' | 'committed' | 'switched' | 'deleting' | 'undoing';

/** Receives the phase, and how many jobs the phase has handled so far. The move waits for it. */
export type OnProgress = (phase: Phase, jobs: number) => void | Promise<void>;

/** A move that is under way. */
export interface Move {
  readonly queues: readonly string[];
  readonly router: Session;
  readonly source: Session;
  readonly target: Session;
  readonly report: OnProgress;
}

export const JOBS_PER_PAGE = 1000;

/** The error for a move that cannot be done safely. Its queues stay in the source. */
export function refusal(message: string): Error {
  return rejected('move_refused', message);
}

/** Tells the guard of a shard what to do with writes to these queues. */
export async function setState(
  database: Session,
  queues: readonly string[],
  state: 'here' | 'copying' | 'frozen' | 'away',
): Promise<void> {
  await database.value('leasehold_guard.set_state($1, $2)', [queues, state]);
}

/** The ids of all jobs of these queues, page by page. */
export async function* jobPages(
  database: Session,
  queues: readonly string[],
): AsyncGenerator<string[], void> {
  let ids: string[] = [];
  do {
    ids = await database.value(
      `array(select id from leasehold.jobs where queue = any ($1) and ($2::uuid is null or id > $2) order by id limit $3)`,
      [queues, ids.at(-1), JOBS_PER_PAGE],
    );
    yield ids;
  } while (ids.length === JOBS_PER_PAGE);
}

/** `leasehold_router.end_killed_move` tries this lock to see whether the command is alive. */
const MOVE_LOCK = `${WRITER_LOCKS + 1}, 0`;
const STATEMENT_TIMEOUT_MS = 600_000;

/** The connection of a move to the router or to one shard. */
export class Session {
  readonly name: string;
  /** Statements that have no response at this time of `performance.now()` fail. */
  deadline = Infinity;
  readonly #client: pg.Client;

  constructor(name: string, url: string) {
    this.name = name;
    this.#client = new pg.Client({
      connectionString: url,
      application_name: 'leasehold move',
      connectionTimeoutMillis: 10_000,
    });
    this.#client.on('error', () => undefined); // the next statement reports it
  }

  /** Connects and takes the lock of moves. From then on, no commit of an earlier move can still be under way. */
  async open(): Promise<void> {
    await this.#client.connect();
    await this.rows(
      `select set_config(s.name, s.value, false) from json_each_text($1) s (name, value)`,
      [
        {
          'leasehold.is_move': 'on',
          datestyle: 'iso',
          default_transaction_isolation: 'read committed',
          synchronous_commit: 'on',
          jit: 'off',
          enable_seqscan: 'off', // the statistics of the target do not know the copied rows yet
          lock_timeout: '2s',
          statement_timeout: '0',
          idle_in_transaction_session_timeout: '0',
          tcp_keepalives_idle: '10',
          tcp_keepalives_interval: '2',
        },
      ],
    );
    try {
      await this.rows(`select pg_advisory_lock(${MOVE_LOCK})`);
      await this.rows(`set lock_timeout = '60s'`);
    } catch (error) {
      if (errorCode(error) !== '55P03') throw error;
      throw refusal('Another move is running. Wait until it has ended.');
    }
  }

  async rows<Row extends pg.QueryResultRow>(text: string, values: unknown[] = []): Promise<Row[]> {
    const timeout = Math.min(STATEMENT_TIMEOUT_MS, this.deadline - performance.now());
    const query = { text, values, query_timeout: Math.max(1, timeout) };
    return (await this.#client.query<Row>(query)).rows;
  }

  /** The value of one SQL expression. */
  async value<Value>(expression: string, values: unknown[] = []): Promise<Value> {
    const [row] = await this.rows(`select (${expression}) as value`, values);
    return row?.['value'] as Value;
  }

  /** If `work` throws, the transaction stays open. The move then rolls it back, or closes the session. */
  async transaction(work: () => Promise<void>, isolation = 'read committed'): Promise<void> {
    await this.rows(`begin isolation level ${isolation}`);
    await work();
    await this.rows('commit');
  }

  /**
   * Waits for the end of the transactions that now hold a lock. Returns false after `timeoutMs`. It takes no lock itself,
   * so it cannot block them, or the transactions after them.
   *
   * @param lock a condition on `pg_locks`
   */
  async waitForHolders(lock: string, values: unknown[], timeoutMs: number): Promise<boolean> {
    const read = (): Promise<string[]> =>
      this.value(
        `array(select case when pid is null then 'prepared' else virtualtransaction end from pg_locks
         where database = (select oid from pg_database where datname = current_database()) and ${lock})`,
        values,
      );
    const end = performance.now() + timeoutMs;
    const holders = new Set(['prepared', ...(await read())]);
    while ((await read()).some((holder) => holders.has(holder))) {
      if (performance.now() > end) return false;
      await sleep(10);
    }
    return true;
  }

  close(): Promise<void> {
    return this.#client.end();
  }
}
