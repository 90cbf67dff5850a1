/**
 * Runs one program to its end, on the real worker and the real SQL. Each attempt gets a process of its own, whose statements are
 * late, come twice or lose their response. The process may crash, shut down, or run out of steps or time.
 *
 * The trial also plays the world. It sends signals, answers questions, ends children, and starts a worker when the job is due.
 */
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { createCore } from '../../../functions/leasehold.ts';
import type { Runtime } from '../../../functions/leasehold.ts';
import { defineJob } from '../../../functions/package/index.ts';
import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import type { Platform } from '../../../shared/dispatch/platform.ts';
import { createWorker } from '../../../shared/dispatch/tasks.ts';
import { Invocation } from '../../../shared/worker/invocation.ts';
import type { Sql, SqlRow, Timer } from '../../../shared/lib/ports.ts';
// Time would run away while the first step loads this.
import '../../../shared/steps/steps.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { seededRandom } from '../../unit/support/seeded-random.ts';
import { child, describeProgram, drawProgram, hasReads, runProgram } from './program.ts';
import type { Draw, Program, Scene, Witness } from './program.ts';
import { VirtualTime } from './time.ts';

const LIMIT_MS = 3_600_000;
const MAX_ATTEMPTS = 100;
/** More in a row would make the job dead. */
const MAX_CRASHES = 2;

export type Counts = Record<string, number>;

interface JobState {
  readonly due_ms: number;
  readonly is_suspended: boolean;
  readonly error: object | null;
  readonly finished: string[];
  /** The waits whose time ends no earlier than the job is due. */
  readonly waiting: string[];
  readonly recorded: string[];
  readonly has_failed: boolean;
}

export class Trial implements Witness {
  readonly faults: string[] = [];
  readonly outcomes = new Map<string, string>();
  readonly finished = new Set<string>();
  readonly runs = new Map<string, number>();
  readonly words = new Set<string>();
  readonly lines: string[] = [];
  readonly counts: Counts = {};
  readonly #id = uuidv7();
  readonly #pool: pg.Pool;
  readonly #sql: Sql;
  readonly #time: VirtualTime;
  readonly #random: () => number;
  readonly #program: Program;
  /** The waits for which the world has been asked, and those for which it has committed its part. */
  readonly #requested = new Set<string>();
  readonly #served = new Set<string>();
  /** Signals that are sent beside the next statement that may suspend the job. */
  readonly #besideWait: string[] = [];
  /** Ends the transactions that are open. */
  readonly #rollbacks = new Set<() => Promise<void>>();
  #pending = new Set<string>();
  #hasCrashed = false;
  #wake = (): void => undefined;

  /** @param pool of a database with a paused clock, which nothing else uses meanwhile */
  constructor(pool: pg.Pool, seed: number) {
    this.#pool = pool;
    this.#sql = createPgSql(pool, NODE_PORTS);
    this.#time = new VirtualTime(pool);
    this.#random = seededRandom(seed);
    this.#program = drawProgram(this.#draw);
    this.log(describeProgram(this.#program));
  }

  readonly #draw: Draw = (...values) => values[Math.floor(this.#random() * values.length)] as never;

  log(line: string): void {
    this.lines.push(`${String(Math.round(this.#time.elapsedMs)).padStart(7)} ${line}`);
  }

  async run(): Promise<void> {
    await this.#pool.query(`create table if not exists effects (name text, result text);
      delete from leasehold.job_state; delete from effects;
      select test_clock.advance(real_clock_timestamp() - clock_timestamp())`);
    const job = { id: this.#id, queue: 'program', type: 'program', payload: {}, max_attempts: 50 };
    await callSql(this.#sql, 'enqueue', job);
    if (!(await this.#time.run(this.#dispatch(), LIMIT_MS)))
      this.faults.push('no end: the job hangs');
    await Promise.all([...this.#rollbacks].map((rollBack) => rollBack()));
    if (this.faults.length === 0) await this.#checkEnd();
    if (hasReads(this.#program)) this.#count('programs with reads');
    this.counts['races'] = [...this.outcomes.keys()].filter((name) =>
      /(race|any)\d+$/.test(name),
    ).length;
  }

  #count(what: string): number {
    this.log(`(${what})`);
    return (this.counts[what] = (this.counts[what] ?? 0) + 1);
  }

  async #dispatch(): Promise<void> {
    while (this.faults.length === 0) {
      const state = await this.#time.freeze(() => this.#readState());
      if (state === undefined) return;
      for (const name of state.finished) this.finished.add(name);
      if (state.error !== null) this.faults.push(`no end: ${JSON.stringify(state.error)}`);
      else if (state.due_ms > 0) {
        if (state.is_suspended) this.#checkSuspension(state);
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
          // Round up, because even a paused clock creeps.
          this.#time.timer.after(Math.ceil(state.due_ms / 500) * 500, resolve);
        });
      } else if (this.#count('attempts') > MAX_ATTEMPTS) this.faults.push('no end: the job spins');
      else await this.#runProcess();
    }
  }

  async #readState(): Promise<JobState | undefined> {
    const { rows } = await this.#pool.query<JobState>({
      name: 'state',
      text: `select date_part('epoch', s.run_at - clock_timestamp()) * 1000 as due_ms, leasehold.is_suspended(s),
          case when s.stop_reason is not null then s.error end as error,
          array(select name from leasehold.steps where job_id = $1 and position is not null) as finished,
          exists (select from leasehold.ended_attempt($1, 'worker', s.fencing_token, 'failed')) as has_failed,
          array(select name from leasehold.steps where job_id = $1 and (state = 'open' or until is not null)) as recorded,
          array(select name from leasehold.steps where job_id = $1 and position is null
            and coalesce(until >= s.run_at, state = 'open')) as waiting
        from leasehold.job_state s where s.job_id = $1`,
      values: [this.#id],
    });
    return rows[0];
  }

  /** A job may only rest while all that its handler needs is a wait that is not over. */
  #checkSuspension({ waiting, recorded, has_failed }: JobState): void {
    for (const name of this.#pending) {
      const isIn = (names: string[]) => names.includes(name) || names.includes(`${name}/joined`);
      // Only the process knows of a call that came after the suspension. If it crashes before `resume`, the call waits for the others.
      if (this.#hasCrashed && !isIn(recorded)) continue;
      // A step for which a failed attempt had no room has no record. It waits for the next attempt.
      if (has_failed && !isIn(recorded)) continue;
      if (this.#served.has(name) || !isIn(waiting)) this.faults.push(`lost wake-up: ${name}`);
    }
  }

  async #checkEnd(): Promise<void> {
    const { rows } = await this.#pool.query<{
      result: string[];
      text: string | null;
      effects: [string, string][];
    }>(
      `select result, array(select array[name, result] from effects) as effects,
         (select string_agg(value #>> '{}', '' order by position) from leasehold.output_chunks where job_id = $1 and kind = 'stream') as text
       from leasehold.job_end($1)`,
      [this.#id],
    );
    const { result, text, effects } = rows[0] as (typeof rows)[number];
    const streamed = text?.trim().split(' ') ?? [];
    for (const word of new Set([...streamed, ...this.words, ...result])) {
      const times = streamed.filter((other) => other === word).length;
      if (times === 1) continue;
      if (hasReads(this.#program))
        this.counts['programs with reads, and a piece lost or doubled'] = 1;
      else this.faults.push(`stream: ${word} appears ${times} times`);
    }
    for (const name of this.runs.keys()) {
      if (!/transaction\d+$/.test(name)) continue;
      const results = effects.filter(([step]) => step === name).map(([, value]) => value);
      if (results.length > 1 || (this.outcomes.get(name) ?? results[0]) !== results[0])
        this.faults.push(`transaction: ${name} has committed [${results.join()}]`);
    }
  }

  /** Runs one attempt. */
  async #runProcess(): Promise<void> {
    const [time, draw] = [this.#time, this.#draw];
    const crashed = Promise.withResolvers<void>();
    let isAlive = true;
    const timer = time.createTimer(() => isAlive);
    const mayCrash = (): void => {
      if (!isAlive || this.#random() > 0.025 || this.counts['crashes'] === MAX_CRASHES) return;
      this.#count('crashes');
      isAlive = false;
      crashed.resolve();
    };
    const scene: Scene = {
      witness: this,
      draw,
      timer,
      pool: this.#createAppPool(timer, mayCrash),
      pending: (this.#pending = new Set()),
      request: (kind, name) => void this.#serve(kind, name),
    };
    const background: Promise<unknown>[] = [];
    const ignore = async (): Promise<void> => undefined;
    const platform: Platform = {
      workerName: 'worker',
      deadline: () => Infinity,
      waitUntil: (task) => void background.push(task),
      launch: ignore,
      wakeAt: ignore,
      forward: ignore,
      feed: { changed: () => undefined, open: () => Promise.reject(new Error('No viewers.')) },
    };
    const job = defineJob({
      type: 'program',
      run: (_job, ctx) => runProgram(this.#program, scene, ctx),
    });
    const core = createCore(
      { jobs: [job, child], logger: NODE_PORTS.log },
      { getInvocation: async () => ({ runtime, platform }), options: [], mount: undefined },
    );
    const runtime: Runtime = core.createRuntime({ env: {}, sql: this.#createSql(timer, mayCrash) });
    runtime.ports.schema.verified = true;
    const worker = createWorker(
      { ...runtime.createDeps(platform), clock: time, timer },
      {
        concurrency: 1,
        invocation: new Invocation(time, 1),
        maxSteps: draw(1, 3, Infinity, Infinity, Infinity),
        deadline: time.now() + draw(10_000, Infinity, Infinity),
      },
    );
    if (this.#random() < 0.1)
      timer.after(draw(20, 100, 1000), () => {
        this.#count('shutdowns');
        void worker.stop(draw(100, 5000));
      });
    worker.wake('program');
    // The handler may go on with a read after its attempt.
    const ended = worker
      .idle()
      .then(() => timer.sleep(100))
      .then(() => Promise.all(background));
    await Promise.race([ended, crashed.promise]);
    this.#hasCrashed = !isAlive;
    isAlive = false;
    await Promise.all([...this.#rollbacks].map((rollBack) => rollBack()));
  }

  /** A statement that was sent arrives, even if its process has crashed since. */
  #createSql(timer: Timer, mayCrash: () => void): Sql {
    const time = this.#time;
    const drawLagMs = (): number => this.#draw(0, 0, 0, 5, 30, 200);
    return {
      query: async <Row extends SqlRow>(...[text, values]: Parameters<Sql['query']>) => {
        const routine = /leasehold\.(\w+)/.exec(text)?.[1];
        const send = async (lagMs: number): Promise<Row[]> => {
          await time.timer.sleep(lagMs);
          const query = () => this.#sql.query<Row>(text, values);
          const rows = await time.freeze(() =>
            routine === 'wait' ? this.#signalBeside(query) : query(),
          );
          this.log(`${routine} ${toText(values)} -> ${toText(rows)}`);
          this.#wake();
          return rows;
        };
        mayCrash();
        await timer.sleep(0);
        if (this.#random() < 0.06) {
          // The driver repeats a statement that gets no response. The first one may even arrive after the second.
          this.#count('lost responses');
          void send(routine === 'claim' ? 0 : this.#draw(0, 0, 500));
          await timer.sleep(100);
        }
        const rows = await send(drawLagMs());
        if (routine === 'pause') this.#count('hand-overs');
        mayCrash();
        await timer.sleep(drawLagMs());
        return rows;
      },
    };
  }

  /** The pool for `ctx.transaction`. The response to a commit may be late, or get lost. */
  #createAppPool(timer: Timer, mayCrash: () => void): pg.Pool {
    const time = this.#time;
    const connect = async (): Promise<unknown> => {
      const client = await time.freeze(() => this.#pool.connect());
      const rollBack = async (): Promise<void> => {
        if (this.#rollbacks.delete(rollBack))
          await time.track(client.query('rollback').then(() => client.release()));
      };
      this.#rollbacks.add(rollBack);
      const query = async (
        statement: string | pg.QueryConfig,
        values?: unknown[],
      ): Promise<unknown> => {
        if (!this.#rollbacks.has(rollBack)) return await new Promise(() => undefined);
        const send = () => client.query(statement, values);
        const result = await (statement === 'commit' ? time.track(send()) : time.freeze(send));
        if (result.command !== 'COMMIT') return result;
        this.#count('transactions');
        mayCrash();
        await timer.sleep(this.#draw(0, 30, 200));
        if (this.#random() < 0.1) throw new Error('The connection broke.');
        return result;
      };
      return Object.assign(Object.create(client) as object, { query, release: rollBack });
    };
    return Object.assign(Object.create(this.#pool) as pg.Pool, { connect });
  }

  /** Does the world's part for a wait, sooner or later. */
  async #serve(kind: Parameters<Scene['request']>[0], name: string): Promise<void> {
    if (this.#requested.has(name)) return;
    this.#requested.add(name);
    if (kind === 'signal' && this.#draw(true, false, false))
      return void this.#besideWait.push(name);
    do {
      await this.#time.timer.sleep(this.#draw(10, 200, 1000, 5000, 40_000));
      await this.#time.freeze(() =>
        kind === 'signal' ? this.#signal(name, this.#pool) : this.#endChild(kind),
      );
      this.#wake();
    } while (!this.#served.has(name) && this.#pending.has(name));
    if (!this.#served.has(name)) this.#requested.delete(name);
  }

  /** The signal races the statement for the job's lock. Or its transaction begins before the statement, and commits after it. */
  async #signalBeside<Rows>(query: () => Promise<Rows>): Promise<Rows> {
    const names = this.#besideWait.splice(0);
    if (names.length === 0) return await query();
    this.#count('signals beside a wait');
    if (this.#draw(true, false))
      return (
        await Promise.all([query(), ...names.map((name) => this.#signal(name, this.#pool))])
      )[0];
    const client = await this.#pool.connect();
    try {
      await client.query('begin');
      for (const name of names) await this.#signal(name, client);
      return await query();
    } finally {
      await client.query('commit; select leasehold.wake_parents()');
      client.release();
    }
  }

  async #signal(name: string, database: pg.Pool | pg.PoolClient): Promise<void> {
    await database.query('select leasehold.signal($1, $2, p_autocommit => $3)', [
      this.#id,
      name,
      database === this.#pool,
    ]);
    this.#served.add(name);
    this.log(`the world serves ${name}`);
  }

  /** Ends the oldest question or child, if there is one. */
  async #endChild(kind: 'question' | 'child'): Promise<void> {
    const sql = this.#sql;
    const claim = { owner: 'world', claim_id: uuidv7(), queue: 'child', limit: 1 };
    const [job] = await callSql(sql, kind === 'child' ? 'claim' : 'claim_as_person', claim);
    if (job === undefined) return;
    const { step } = job.payload as { step: string };
    const lease = { job_id: job.job_id, fencing_token: job.fencing_token, owner: 'world' };
    if (this.#served.has(step)) this.faults.push(`ran again: ${step}`);
    if (kind === 'child' && this.#draw(true, false, false))
      await callSql(sql, 'fail', {
        ...lease,
        error: { code: 'planned', message: step },
        class: 'permanent',
      });
    else
      await callSql(sql, kind === 'child' ? 'complete' : 'complete_as_person', {
        ...lease,
        result: step,
      });
    await callSql(sql, 'wake_parents', {});
    this.#served.add(step);
    this.log(`the world serves ${step}`);
  }
}

/** Short enough for a line of the log. */
function toText(value: unknown): string {
  const text = JSON.stringify(value, (key, part: unknown) =>
    /^(lease_|run_|result|id$|has_)/.test(key) ? undefined : part || undefined,
  );
  return text.replaceAll(/[\da-f-]{36}|["\\]/g, '').slice(0, 400);
}
