/**
 * Runs one program to its end, on the real worker and the real SQL. Each attempt gets a process of its own, whose statements are
 * late, come twice or lose their response. The process may crash, shut down, or run out of steps or time.
 *
 * The trial also plays the world. It sends signals, answers questions, ends children, starts a worker when the job is due, and
 * retries the job when it is dead.
 */
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { createCore } from '../../../functions/app/leasehold.ts';
import type { Runtime } from '../../../functions/app/leasehold.ts';
import { defineJob } from '../../../functions/package/index.ts';
import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import type { Platform } from '../../../shared/dispatch/platform.ts';
import { createWorker } from '../../../shared/dispatch/work.ts';
import type { Sql, SqlRow, Timer } from '../../../shared/lib/ports.ts';
// Time would run away while the first step loads these.
import '../../../shared/transaction/commit.ts';
import '../../../shared/steps/steps.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { seededRandom } from '../../support/seeded-random.ts';
import { child, JOB_ATTEMPTS, OUTAGE, runProgram, Trace } from './handler.ts';
import type { Scene } from './handler.ts';
import { describeProgram, drawProgram, sumReadMs } from './program.ts';
import type { Draw, Program } from './program.ts';
import { VirtualTime } from './time.ts';
import { toCall, Witness } from './witness.ts';

const LIMIT_MS = 7_200_000;
const MAX_ATTEMPTS = 150;
const MAX_CRASHES = 2;
const MAX_RETRIES = 2;
const QUEUE = { timeout_seconds: 30, backoff_initial_ms: 4000, backoff_max_ms: 20_000 };

interface JobState {
  readonly due_ms: number;
  readonly is_leased: boolean;
  /** Whether the job is suspended only while its last process watches the handler. */
  readonly is_watched: boolean;
  readonly had_outage: boolean;
  readonly waits_for_code: boolean;
  /** Only of a dead job. */
  readonly error: { readonly code: string; readonly message: string } | null;
  readonly steps: readonly StepRow[];
  /** The steps whose question or child has not ended. */
  readonly children: readonly string[];
}

interface StepRow {
  readonly name: string;
  readonly state: string;
  readonly is_over: boolean;
  /** Whether it is a wait or a backoff whose time ends no earlier than the job is due. */
  readonly is_waiting: boolean;
}

/** What became of the process of an attempt. */
type Fate = 'ended' | 'shut down' | 'crashed';

export class Trial {
  readonly witness = new Witness(() => this.#time.elapsedMs);
  readonly #id = uuidv7();
  readonly #pool: pg.Pool;
  readonly #sql: Sql;
  readonly #time: VirtualTime;
  readonly #random: () => number;
  readonly #program: Program;
  /** If true, each process is a new build of the same code. */
  readonly #deploys: boolean;
  /** The waits for which the world has been asked, and those for which it has committed its part. */
  readonly #requested = new Set<string>();
  readonly #served = new Set<string>();
  /** Only these may run again, with the Retry of their parent. */
  readonly #deadChildren = new Set<string>();
  /** Each signal is sent once. */
  readonly #sent = new Set<string>();
  /** Signals that are sent beside the next statement that stores a step or decides waits. */
  readonly #concurrentSignals: string[] = [];
  /** Signals that are sent when the next result is stored, and its response is still on its way. */
  readonly #afterResult = new Set<string>();
  /** Ends the transactions that are open. */
  readonly #rollbacks = new Set<() => Promise<void>>();
  /** Of the last attempt. */
  #trace = new Trace();
  #fate: Fate = 'ended';
  #wake = (): void => undefined;

  /** @param pool of a database with a paused clock, which nothing else uses meanwhile */
  constructor(pool: pg.Pool, seed: number) {
    this.#pool = pool;
    this.#sql = createPgSql(pool, NODE_PORTS);
    this.#time = new VirtualTime(pool);
    this.#random = seededRandom(seed);
    this.#program = drawProgram(this.#draw);
    this.#deploys = seed % 2 === 1;
    this.witness.log(describeProgram(this.#program));
  }

  readonly #draw: Draw = (...values) => values[Math.floor(this.#random() * values.length)] as never;

  async run(): Promise<void> {
    const { witness } = this;
    await this.#pool.query(`create table if not exists effects (name text, result text);
      delete from leasehold.job_state; delete from effects;
      select test_clock.advance(real_clock_timestamp() - clock_timestamp())`);
    await callSql(this.#sql, 'configure_queue', { queue: 'program', settings: QUEUE });
    const job = { id: this.#id, queue: 'program', type: 'program', payload: {} };
    await callSql(this.#sql, 'enqueue', { ...job, max_attempts: JOB_ATTEMPTS });
    if (!(await this.#time.run(this.#dispatch(), LIMIT_MS))) witness.fault('no end: the job hangs');
    await Promise.all([...this.#rollbacks].map((rollBack) => rollBack()));
    if (witness.faults.length === 0) await this.#checkEnd();
    if (sumReadMs(this.#program) > 0) witness.count('programs with reads');
  }

  async #dispatch(): Promise<void> {
    const { witness } = this;
    while (witness.faults.length === 0) {
      const state = await this.#time.freeze(() => this.#readState());
      if (state === undefined) return;
      witness.isOutageOver = state.had_outage;
      this.#checkSteps(state.steps);
      for (const name of state.children)
        if (witness.hasLost(name)) witness.fault(`not withdrawn: ${name} is not cancelled`);
      if (state.error !== null) {
        if (!(await this.#retry(state.error, state.steps))) return;
      } else if (state.due_ms > 0) {
        // A handler that has failed of the outage needs none of its calls until the job's backoff is over.
        const backsOff = state.had_outage && this.#trace.thrown?.message === OUTAGE;
        // Like a lease, a watch has to run out if its process is gone.
        const isTaken = state.is_leased || (state.is_watched && this.#fate === 'crashed');
        if (state.waits_for_code && !state.is_leased)
          witness.fault('stopped: the job waits for other code');
        else if (!isTaken && !backsOff) this.#checkRest(state.steps);
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
          // Round up, because even a paused clock creeps.
          this.#time.timer.after(Math.ceil(state.due_ms / 500) * 500, resolve);
        });
      } else if (witness.count('attempts') > MAX_ATTEMPTS) witness.fault('no end: the job spins');
      else await this.#runProcess();
    }
  }

  async #readState(): Promise<JobState | undefined> {
    const { rows } = await this.#pool.query<JobState>({
      name: 'state',
      text: `select date_part('epoch', s.run_at - clock_timestamp()) * 1000 as due_ms,
          s.lane = leasehold.lane('leased') as is_leased,
          exists (select from leasehold.steps where job_id = $1 and watched_by = s.fencing_token) as is_watched,
          exists (select from leasehold.attempts where job_id = $1 and error_code = 'outage') as had_outage,
          leasehold.declined_with($1) is not null as waits_for_code,
          case when s.stop_reason is not null then s.error end as error,
          array(
            select json_build_object('name', name, 'state', state, 'is_over', position is not null,
              'is_waiting', position is null and coalesce(until >= s.run_at, state = 'open'))
            from leasehold.steps where job_id = $1
          ) as steps,
          array(
            select j.payload ->> 'step' from leasehold.job_state c join leasehold.jobs j on j.id = c.job_id
            where c.job_id <> $1 and c.lane <> leasehold.lane('dead')
          ) as children
        from leasehold.job_state s where s.job_id = $1`,
      values: [this.#id],
    });
    return rows[0];
  }

  /** The rows between two attempts. */
  #checkSteps(steps: readonly StepRow[]): void {
    const { witness } = this;
    const { succeeding, pending } = this.#trace;
    for (const { name, state, is_over } of steps) {
      if (is_over) witness.finished.add(name);
      if (!witness.hasLost(name)) continue;
      if (!is_over && state !== 'withdrawn' && state !== 'done')
        witness.fault(`not withdrawn: ${name} is ${state}`);
      if (state === 'done' && name.endsWith('-early') && this.#hasLostItself(name))
        witness.fault(`lost signal: ${name} has taken it`);
    }
    if (this.#fate !== 'ended') return;
    for (const name of succeeding)
      if (pending.has(name) && !witness.finished.has(name)) witness.fault(`not recorded: ${name}`);
    succeeding.clear();
  }

  /** Whether a wait has lost its own race. It may also have won that, inside of a branch that has lost another one. */
  #hasLostItself(name: string): boolean {
    const { losers, branches } = this.witness;
    return losers.has(branches.get(name)?.at(-1) ?? '');
  }

  /** A job may only rest while all that its handler needs is a wait or a backoff that is not over. */
  #checkRest(steps: readonly StepRow[]): void {
    for (const name of this.#trace.pending) {
      const rows = steps.filter((row) => row.name === name || row.name === `${name}/joined`);
      // Only the process knows of code outside of steps. After a crash, that code waits for the other branches.
      if (this.#fate === 'crashed' && !rows.some(({ is_waiting }) => is_waiting)) {
        if (rows.every(({ name: other, is_over }) => is_over && other === name)) continue;
      }
      if (this.#served.has(name.replace(/-early$/, '')))
        this.witness.fault(`lost wake-up: ${name}`);
      else if (!rows.some(({ is_waiting }) => is_waiting)) this.witness.fault(`stall: ${name}`);
    }
  }

  /** Plays the person who finds the dead job. Returns whether it lives again. */
  async #retry(error: NonNullable<JobState['error']>, steps: readonly StepRow[]): Promise<boolean> {
    const { witness } = this;
    const { source = '', message } = this.#trace.thrown ?? {};
    const isThrown = error.message === message;
    const deaths = witness.count('deaths');
    if (error.code === 'branch_changed' && witness.finished.has('refund')) {
      witness.count('stopped on another branch');
      return false;
    }
    if (!isThrown && error.code !== 'lease_expired')
      witness.fault(`unplanned death: ${JSON.stringify(error)}`);
    if (deaths > MAX_RETRIES) return false;
    const request = { job_ids: [this.#id], reason: 'It is mended.', actor: 'person' };
    const [row] = await this.#time.freeze(() => callSql(this.#sql, 'retry', request));
    const outcome = String(row?.outcome);
    witness.count(`Retry: ${outcome}`);
    const mayRunAgain = isThrown && !witness.followed.has(source);
    if (outcome !== 'retried') {
      if (outcome !== 'error_handled' || mayRunAgain) witness.fault(`Retry refused: ${outcome}`);
      return false;
    }
    const failed = steps.filter(({ state }) => state === 'failed');
    witness.retry(failed.map(({ name }) => toCall(name)));
    const after = await this.#time.freeze(() => this.#readState());
    if (isThrown && after?.steps.some(({ name, state }) => name === source && state === 'failed'))
      witness.fault(`Retry in vain: ${source} keeps its error`);
    for (const name of after?.children ?? []) {
      if (!this.#deadChildren.delete(name)) continue;
      witness.count('children retried with their parent');
      this.#served.delete(name);
      this.#requested.delete(name);
    }
    this.#trace = new Trace();
    return true;
  }

  async #checkEnd(): Promise<void> {
    const { witness } = this;
    const { rows } = await this.#pool.query<{
      result: string[] | null;
      text: string | null;
      effects: [string, string][];
    }>(
      `select (select result from leasehold.job_end($1)), array(select array[name, result] from effects) as effects,
         (select string_agg(value #>> '{}', '' order by position) from leasehold.output_chunks where job_id = $1 and kind = 'stream') as text`,
      [this.#id],
    );
    const { result, text, effects } = rows[0] as (typeof rows)[number];
    const streamed = text?.trim().split(' ') ?? [];
    for (const word of new Set([...streamed, ...witness.words, ...(result ?? [])])) {
      const times = streamed.filter((other) => other === word).length;
      if (times === 1) continue;
      if (times > 1 && sumReadMs(this.#program) > 0)
        witness.counts['programs with reads, and a piece doubled'] = 1;
      else witness.fault(`stream: ${word} appears ${times} times`);
    }
    for (const name of witness.runs.keys()) {
      if (!/transaction\d+$/.test(name)) continue;
      const results = effects.filter(([step]) => step === name).map(([, value]) => value);
      if (results.length > 1 || (witness.outcomes.get(name) ?? results[0]) !== results[0])
        witness.fault(`transaction: ${name} has committed [${results.join()}]`);
    }
  }

  /** Runs one attempt. */
  async #runProcess(): Promise<void> {
    const [time, draw, witness] = [this.#time, this.#draw, this.witness];
    const trace = (this.#trace = new Trace());
    this.#fate = 'ended';
    const crashed = Promise.withResolvers<void>();
    let isAlive = true;
    const timer = time.createTimer(() => isAlive);
    const crash = (what: string): void => {
      witness.count(what);
      this.#fate = 'crashed';
      isAlive = false;
      crashed.resolve();
    };
    const mayCrash = (): void => {
      if (isAlive && this.#random() < 0.025 && witness.counts['crashes'] !== MAX_CRASHES)
        crash('crashes');
    };
    const scene: Scene = {
      witness,
      draw,
      timer,
      pool: this.#createAppPool(timer, mayCrash),
      request: (kind, name) => void this.#serve(kind, name),
    };
    const background: Promise<unknown>[] = [];
    const ignore = async (): Promise<void> => undefined;
    const platform: Platform = {
      workerName: 'worker',
      deadline: () => Infinity,
      waitUntil: (task) => void background.push(task),
      launch: ignore,
      role: 'function',
      wakeTimer: { kind: 'exact' },
      wakeAt: ignore,
      forward: ignore,
      feed: { changed: () => undefined, open: () => Promise.reject(new Error('No viewers.')) },
    };
    const job = defineJob({
      type: 'program',
      run: (_job, ctx) => runProgram(this.#program, scene, trace, ctx),
    });
    const core = createCore(
      {
        jobs: [job, child],
        logger: NODE_PORTS.log,
        version: this.#deploys ? `${witness.counts['attempts']}` : '0',
      },
      { getInvocation: async () => ({ runtime, platform }), options: [], mount: undefined },
    );
    const runtime: Runtime = core.createRuntime({ env: {}, sql: this.#createSql(timer, mayCrash) });
    runtime.ports.schema.verified = true;
    const worker = createWorker(
      { ...runtime.createDeps(platform), clock: time, timer },
      {
        concurrency: 1,
        mode: 'invocation',
        maxCalls: 1,
        maxSteps: draw(1, 3, Infinity, Infinity, Infinity),
        // Each attempt repeats the reads, so it needs time for them.
        deadline: time.now() + 2 * sumReadMs(this.#program) + draw(10_000, Infinity, Infinity),
      },
    );
    if (this.#random() < 0.1)
      timer.after(draw(20, 100, 1000), () => {
        this.witness.count('shutdowns');
        this.#fate = 'shut down';
        void worker.stop(draw(100, 5000));
        // A step that hangs keeps its process alive, until the host ends that.
        timer.after(10_000, () => crash('kills after a shutdown'));
      });
    worker.wake('program');
    // As on a function host, nothing runs after the invocation and the work that it has announced.
    const ended = worker.idle().then(async () => {
      while (background.length > 0) await Promise.all(background.splice(0));
    });
    await Promise.race([ended, crashed.promise]);
    if (isAlive && trace.deferred !== 0) witness.fault(`defer: ${trace.deferred} have not run`);
    isAlive = false;
    await Promise.all([...this.#rollbacks].map((rollBack) => rollBack()));
    if (this.#fate !== 'ended') return;
    for (const step of trace.failing)
      witness.failures.set(step, (witness.failures.get(step) ?? 0) + 1);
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
            /^(wait|save_steps?)$/.test(routine ?? '') ? this.#signalConcurrently(query) : query(),
          );
          this.witness.log(`${routine} ${toText(values)} -> ${toText(rows)}`);
          this.#wake();
          return rows;
        };
        mayCrash();
        await timer.sleep(0);
        if (this.#random() < 0.06) {
          // The driver repeats a statement that gets no response. The first one may even arrive after the second.
          this.witness.count('lost responses');
          void send(routine === 'claim_as_app' ? 0 : this.#draw(0, 0, 500));
          await timer.sleep(100);
        }
        const rows = await send(drawLagMs());
        if (
          routine === 'save_steps' &&
          rows[0]?.['state'] === 'done' &&
          this.#afterResult.size > 0
        ) {
          for (const name of this.#afterResult)
            await time.freeze(() => this.#signal(name, this.#pool));
          this.witness.count('signals before a response');
          await timer.sleep(600);
        }
        if (routine === 'pause') this.witness.count('hand-overs');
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
        this.witness.count('transactions');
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
      return void this.#concurrentSignals.push(name);
    if (kind === 'signal' && this.#draw(true, false)) this.#afterResult.add(name);
    do {
      await this.#time.timer.sleep(this.#draw(10, 200, 1000, 5000, 40_000));
      await this.#time.freeze(() =>
        kind === 'signal' ? this.#signal(name, this.#pool) : this.#endChild(kind),
      );
      this.#wake();
    } while (!this.#served.has(name) && this.#trace.pending.has(name));
    if (!this.#served.has(name)) this.#requested.delete(name);
  }

  /** The signal races the statement for the job's lock. Or its transaction begins before the statement, and commits after it. */
  async #signalConcurrently<Rows>(query: () => Promise<Rows>): Promise<Rows> {
    const names = this.#concurrentSignals.splice(0);
    if (names.length === 0) return await query();
    this.witness.count('signals beside a statement');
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
    this.#afterResult.delete(name);
    if (this.#sent.has(name)) return;
    this.#sent.add(name);
    await database.query('select leasehold.signal($1, $2, p_autocommit => $3)', [
      this.#id,
      name,
      database === this.#pool,
    ]);
    this.#served.add(name);
    this.witness.log(`the world serves ${name}`);
  }

  /** Ends the oldest question or child, if there is one. */
  async #endChild(kind: 'question' | 'child'): Promise<void> {
    const sql = this.#sql;
    const claim = { owner: 'world', claim_id: uuidv7(), queue: 'child', limit: 1 };
    const [job] = await callSql(sql, kind === 'child' ? 'claim' : 'claim_as_person', claim);
    if (job === undefined) return;
    const { step } = job.payload as { step: string };
    const lease = { job_id: job.job_id, fencing_token: job.fencing_token, owner: 'world' };
    if (this.#served.has(step)) this.witness.fault(`ran again: ${step}`);
    if (kind === 'child' && this.#draw(true, false, false)) {
      this.#deadChildren.add(step);
      await callSql(sql, 'fail', {
        ...lease,
        error: { code: 'planned', message: step },
        class: 'permanent',
      });
    } else
      await callSql(sql, kind === 'child' ? 'complete' : 'complete_as_person', {
        ...lease,
        result: step,
      });
    await callSql(sql, 'wake_parents', {});
    this.#served.add(step);
    this.witness.log(`the world serves ${step}`);
  }
}

/** Short enough for a line of the log. */
function toText(value: unknown): string {
  const text = JSON.stringify(value, (key, part: unknown) =>
    /^(lease_|run_|result|id$|has_)/.test(key) ? undefined : part || undefined,
  );
  return text.replaceAll(/[\da-f-]{36}|["\\]/g, '').slice(0, 400);
}
