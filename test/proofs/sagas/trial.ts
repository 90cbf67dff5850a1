/**
 * Runs one saga to its end, and disturbs it with kills, cancels, a deploy and hasty retries. Whenever all is at rest, a person looks
 * at what has stopped, and answers from the bank's ledger.
 */
import type pg from 'pg';

import { callValue } from '../../../shared/database/call-sql.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { VirtualTime } from '../steps/time.ts';
import { ROOT } from './app.ts';
import { Bank, createDice, PLANNED } from './bank.ts';
import { startHost } from './host.ts';
import type { Mode, World } from './host.ts';
import { judgeDeeds, judgeLedger } from './judge.ts';
import {
  findCause,
  findOverlappingPivot,
  findRejection,
  listCompleted,
  listOpenJobs,
  lookUp,
} from './person.ts';
import type { OpenJob } from './person.ts';
import { describeProgram, getFamily, getProgram, withLimits } from './program.ts';
import type { Part } from './program.ts';
import { CREATE_TABLE, judgeWrites, WriteLog } from './writes.ts';

const LIMIT_MS = 4 * 3_600_000;
const MAX_STATEMENTS = 3000;
const MAX_VISITS = 40;

/** One of two runs of a seed that differ only in whether some steps have a limit with room. */
type Twin = 'with limits' | 'without limits';

type Mishap = 'kill' | 'cancel' | 'deploy' | 'retry';

export class Trial {
  readonly faults: string[] = [];
  readonly counts: Record<string, number> = {};
  readonly #lines: (() => string)[] = [];
  readonly #seed: number;
  readonly #twin: Twin | undefined;
  readonly #pool: pg.Pool;
  readonly #time: VirtualTime;
  readonly #random: SeededRandom;
  readonly #world: World;
  readonly #host: ReturnType<typeof startHost>;
  /** By the number of the moment, before or after a statement, at which they happen. */
  readonly #mishaps = new Map<number, Mishap>();
  readonly #failed = Promise.withResolvers<void>();
  readonly #asked = new Set<string>();
  #moments = 0;
  #retriesLeft: number;
  #refundsAtRetry = 0;
  #hasDeployed = false;

  /** @param pool of a database with a paused clock, which nothing else uses meanwhile */
  constructor(pool: pg.Pool, seed: number, mode: Mode, twin?: Twin) {
    const time = (this.#time = new VirtualTime(pool));
    const random = (this.#random = new SeededRandom(seed));
    const log: World['log'] = (line) => {
      const at = Math.round(time.elapsedMs);
      this.#lines.push(() => `${at} ${typeof line === 'string' ? line : line()}`);
    };
    const recorder = {
      log,
      count: (what: string): void => {
        log(what);
        this.counts[what] = (this.counts[what] ?? 0) + 1;
      },
      fault: (text: string): void => {
        this.faults.push(text);
        this.#failed.resolve();
      },
    };
    this.#seed = seed;
    this.#twin = twin;
    this.#pool = pool;
    const trips = new Set<string>();
    this.#world = {
      ...recorder,
      random: random.fork(),
      bank: new Bank(createDice(seed), time.timer, recorder),
      isSteady: twin !== undefined,
      nameTrip: (jobId) => `trip${[...trips.add(jobId)].indexOf(jobId)}`,
      receipts: new Set(),
      failed: new Set(),
      withLastingWork: new Set(),
      deeds: new Map(),
      losers: new Map(),
      writes: new WriteLog(),
      // Each overrun sends heartbeats until its job's time limit.
      timeout: getFamily(seed) === 'writes' ? '2 min' : undefined,
      version: 1,
      onWaitForCode: () => this.#rollBackSoon(),
    };
    this.#world.bank.hasTies = twin === undefined;
    this.#retriesLeft = random.between(0, 3);
    for (let left = random.between(0, 4); left > 0; left -= 1)
      this.#mishaps.set(
        random.between(3, random.pick([25, 70])),
        random.weighted({ kill: 3, cancel: 2, deploy: 2, retry: 2 }),
      );
    this.#host = startHost(mode, { pool, time, world: this.#world }, () => this.#onStatement());
  }

  /** All that has happened, for whoever looks into a fault. */
  get story(): string {
    return this.#lines.map((line) => line()).join('\n');
  }

  /** The ledger without its ids and times. */
  get ledger(): string {
    const lines = this.#world.bank.ledger.map(
      ({ place, refund }) => `${place} ${refund ? 'refunded' : 'stands'}`,
    );
    return lines.sort().join(', ');
  }

  async run(): Promise<this> {
    const { jobs, saga } = this.#host;
    const drawn = getProgram(this.#seed, this.#random);
    const parts = this.#twin ? this.#prepareTwin(drawn) : drawn;
    const options = this.#random.chance(0.25) ? { orderingKey: 'customer' } : {};
    this.#world.log(describeProgram(parts));
    await clear(this.#pool, this.#time.now());
    await this.#act(async () => {
      await jobs.enqueue(saga, { parts, place: ROOT, basis: [] }, options);
      if (options.orderingKey) await jobs.enqueue(saga, { parts: [], basis: [] }, options);
    });
    for (let visits = 0; this.faults.length === 0; visits += 1) {
      const open = await this.#listOpenJobs();
      const task = this.#findTask(open);
      if (task && visits < MAX_VISITS) await this.#act(task);
      else if (task || open.some(({ state }) => state !== 'dead'))
        this.#world.fault(`no end: ${JSON.stringify(open)}`);
      else break;
    }
    if (this.faults.length === 0) await this.#judge();
    this.#host.kill();
    return this;
  }

  /** A limit adds statements, so the mishaps of twins come at fixed times instead. */
  #prepareTwin(parts: readonly Part[]): Part[] {
    for (const [moment, mishap] of this.#mishaps)
      this.#time.timer.after(moment * 100 + 0.5, () => this.#suffer(mishap));
    return withLimits(parts, () => {
      const limit = this.#random.pick(['rate', 'permit', undefined] as const);
      return this.#twin === 'with limits' ? limit : undefined;
    });
  }

  /** Does something, and lets time pass until no timer is left. A sweep must then find nothing to do. */
  async #act(action: () => Promise<unknown>): Promise<void> {
    const rest = () => this.#time.run(this.#failed.promise, LIMIT_MS);
    const countEvents = async () =>
      (await this.#pool.query('select from leasehold.job_events')).rowCount;
    this.#start(action);
    if (await rest()) return;
    if (this.#time.elapsedMs > LIMIT_MS / 2) return this.#world.fault('no end: the timers go on');
    const before = await countEvents();
    this.#world.log('at rest');
    this.#start(this.#host.sweep);
    await rest();
    if ((await countEvents()) !== before) this.#world.fault('lost wake-up: a sweep has found work');
  }

  #start(action: () => Promise<unknown>): void {
    action().catch((error: unknown) => this.#world.fault(`action failed: ${String(error)}`));
  }

  #onStatement(): void {
    const mishap = this.#mishaps.get((this.#moments += 1));
    if (this.#moments > 2 * MAX_STATEMENTS) this.#world.fault('no end: the saga spins');
    if (mishap) this.#suffer(mishap);
  }

  #suffer(mishap: Mishap): void {
    if (mishap === 'kill') {
      this.#world.count('kills');
      this.#host.kill();
    } else if (mishap === 'deploy') this.#deploy();
    else
      this.#time.timer.after(this.#random.pick([0, 0, 500, 5000]), () =>
        this.#start(() => this.#interfere(mishap)),
      );
  }

  #deploy(): void {
    const [world, random] = [this.#world, this.#random];
    if (this.#hasDeployed) return;
    this.#hasDeployed = true;
    const kind = random.pick(['bug', 'early return', 'rename', 'added step'] as const);
    const held = world.bank.ledger.filter(({ id, refund }) => world.receipts.has(id) && !refund);
    world.deploy =
      kind === 'rename'
        ? { kind, place: random.pick(held)?.place ?? '', isMarked: this.#seed % 2 === 0 }
        : { kind };
    world.version += 1;
    world.count(`deploy: ${kind}`);
    if (random.chance(0.5)) this.#host.kill();
  }

  /** Only a rename without its mark may make a saga wait for code. */
  #rollBackSoon(): void {
    const world = this.#world;
    const { deploy } = world;
    if (deploy?.kind === 'rename' ? deploy.isMarked : deploy || !this.#hasDeployed)
      return world.fault('waits for code in vain');
    world.count('stops for other code');
    this.#time.timer.after(8000, () => {
      if (deploy === undefined || world.deploy !== deploy) return;
      world.deploy = undefined;
      world.version += 1;
      this.#host.kill();
    });
  }

  async #interfere(mishap: 'cancel' | 'retry'): Promise<void> {
    const open = (await this.#listOpenJobs()).filter(({ type }) => type === 'saga');
    const job = this.#random.pick(
      open.filter(({ state }) => (state === 'dead') === (mishap === 'retry')),
    );
    if (job) await (mishap === 'cancel' ? this.#cancel(job) : this.#retry(job));
  }

  /** What the person does next. */
  #findTask(open: readonly OpenJob[]): (() => Promise<unknown>) | undefined {
    const dead = open.filter(({ type, state }) => type === 'saga' && state === 'dead');
    for (const job of dead) this.#checkDeath(job);
    const asking = open.filter((job) => job.state !== 'live' && !dead.includes(job));
    // The retry of a saga waits for its undos, so these come first.
    const first = asking.find(({ type }) => type !== 'saga') ?? asking.at(-1);
    if (first) return () => this.#answer(first);
    const root = dead.find(({ place }) => place === ROOT);
    const job = root && this.#random.chance(0.7) ? root : this.#random.pick(dead);
    if (job && this.#retriesLeft > 0) {
      this.#retriesLeft -= 1;
      return async () => {
        const isQuiet = open.length === dead.length;
        if ((await this.#retry(job)) === 'undo_pending' && isQuiet)
          this.#world.fault('no end: the undos are never over');
      };
    }
    // A dead job keeps its ordering key.
    return root && open.length > dead.length ? () => this.#cancel(root) : undefined;
  }

  #checkDeath(job: OpenJob): void {
    const { id, code, message } = job;
    const mistake = this.#findMistake(job);
    if (mistake) return void (this.counts[`sagas that die of ${mistake}`] = 1);
    const world = this.#world;
    const isDeployed = this.#hasDeployed && /undo_not_reached|branch_changed/.test(code);
    const isExpected =
      /lease_expired|child_failed/.test(code) || isDeployed || this.#isOverrun(job);
    if (!message.includes(PLANNED) && !isExpected)
      world.fault(`unplanned death: ${code}, ${message}`);
    if (!message.includes(`bug in ${id}`)) return;
    for (const { id: booked, jobId, place, refund } of world.bank.ledger) {
      const wasHeld = jobId === id && world.receipts.has(booked) && !place.includes('race');
      if (wasHeld && refund && refund.at > this.#refundsAtRetry)
        world.fault(`undone by a bug: #${booked}`);
    }
  }

  async #answer(job: OpenJob): Promise<unknown> {
    const [world, { jobs, deps }] = [this.#world, this.#host];
    const cause = this.#findCause(job);
    if (cause === undefined) return world.fault(`asked in vain: ${job.code}, ${job.message}`);
    if (this.#asked.size === 0) world.count('sagas in which a person is asked');
    if (!this.#asked.has(cause)) world.count(`sagas that ask: ${cause}`);
    this.#asked.add(cause);
    const { step, found, choice, resolution } = lookUp(job, world.bank);
    if (job.code === 'question') return await jobs.answer(job.id, step, choice);
    if (cause.startsWith('unknown outcome')) {
      if (job.type === 'blind' && found !== undefined && world.receipts.has(found))
        world.fault(`asked in vain: #${found} is known`);
      await callValue(deps.sql, 'resolve_step', resolution);
    }
    if (job.code === 'undos_held') world.keepsUndos = true;
    if (cause === 'the handler escalates') world.wasAsked = true;
    const isGivenUp =
      job.type === 'saga' && this.#random.chance(this.#findMistake(job) ? 0.5 : 0.25);
    return await (isGivenUp ? this.#cancel(job) : this.#retry(job));
  }

  /** Undefined: nobody should have been asked. */
  #findCause(job: OpenJob): string | undefined {
    const { code, message } = job;
    const cause = findCause(job) ?? this.#findMistake(job);
    if (cause) return cause;
    if (code === 'undos_held' && message.includes('careless')) return 'an iteration holds undos';
    if (!this.#hasDeployed) return undefined;
    if (message.includes(`${PLANNED} bug`)) return 'a bug outside of steps';
    return /undo_not_reached|branch_changed/.test(code) ? 'a step is no longer reached' : undefined;
  }

  #isOverrun({ code }: OpenJob): boolean {
    const hasOverrun = [...this.#world.writes.visited].some((place) => place.endsWith('overrun'));
    return hasOverrun && /step_timeout|run_deadline_exceeded/.test(code);
  }

  #findMistake(job: OpenJob): string | undefined {
    const rejection = getFamily(this.#seed) === 'rejected' ? findRejection(job) : undefined;
    return rejection ?? findOverlappingPivot(job);
  }

  async #cancel({ id, state, place }: OpenJob): Promise<void> {
    const { outcome } = await this.#host.jobs.cancel(id, state === 'dead' ? { state } : {});
    this.#world.count(`cancel of ${place === ROOT ? 'a saga' : 'a child'}: ${outcome}`);
  }

  async #retry({ id, type, state, place, steps }: OpenJob): Promise<string> {
    const [world, random, { jobs }] = [this.#world, this.#random, this.#host];
    const kind = random.weighted({
      plain: 5,
      anyway: 2,
      fromStep: steps.length > 0 ? 2 : 0,
      rerun: type === 'saga' && place !== ROOT ? 6 : 1,
    });
    if (type === 'saga') {
      if (world.deploy?.kind !== 'added step') world.deploy = undefined;
      if (state === 'dead' && random.chance(0.7)) world.isMended = true;
      world.bank.trouble /= 2;
    }
    const options =
      kind === 'fromStep' ? { fromStep: random.pick(steps) ?? '' } : { anyway: kind === 'anyway' };
    const result = await (kind === 'rerun' ? jobs.rerun(id) : jobs.retry(id, options));
    let { outcome } = result;
    const what = type === 'saga' ? (place === ROOT ? 'a saga' : 'a child') : 'an undo';
    world.count(`Retry of ${what}, ${kind}: ${outcome}`);
    if (type !== 'saga') return outcome;
    const fromStep = kind !== 'fromStep' && result.repeats?.from;
    if (fromStep) {
      ({ outcome } = await jobs.retry(id, { ...options, fromStep }));
      world.count(`Retry from the step that a refusal names: ${outcome}`);
      if (/not_undone|error_handled/.test(outcome)) world.fault('Retry refused: its advice fails');
    }
    if (outcome === 'retried' && (fromStep || kind === 'fromStep')) world.writes.repeated.push(id);
    else if (outcome === 'retried' && state === 'dead') world.writes.restarted.push(id);
    // A retry from a wait can keep the step that asked for its signal. The guide tells the person to send the signal again.
    if (outcome === 'retried' && options.fromStep && steps.includes(`${options.fromStep}-request`))
      await jobs.sendSignal(id, options.fromStep, world.bank.reserveId());
    // A rollback doesn't undo children, transactions and the like, so a retry may be refused for them.
    const mayHaveWork =
      world.bank.hasSeenPivot || (kind !== 'rerun' && world.withLastingWork?.has(id));
    if (outcome === 'not_undone' && state === 'dead' && !mayHaveWork)
      world.fault('Retry refused: all is undone');
    if (outcome === 'retried' || outcome === 'added') {
      this.#refundsAtRetry = world.bank.refunds;
      world.losers.clear();
    }
    return outcome;
  }

  #listOpenJobs(): Promise<OpenJob[]> {
    return this.#time.freeze(() => listOpenJobs(this.#pool));
  }

  async #judge(): Promise<void> {
    const world = this.#world;
    const rows = await listCompleted(this.#pool);
    const wrongs = judgeLedger(
      world.bank,
      rows.flatMap(({ result }) => result),
      world,
    );
    if (getFamily(this.#seed) === 'warned')
      return world.count(`ledger: ${wrongs[0]?.split(':')[0] ?? 'right'}`);
    const deeds = [...(world.deeds?.values() ?? [])];
    for (const { what } of deeds) world.count(`effect without an undo: ${what}`);
    wrongs.push(
      ...judgeDeeds(deeds, world.writes.repeated),
      ...(await judgeWrites(this.#pool, world.writes)),
    );
    for (const wrong of wrongs) world.fault(wrong);
    for (const { id, place, isForbidden } of world.bank.ledger)
      if (isForbidden) world.fault(`not rejected: #${id} ${place}`);
    const own = world.bank.ledger.filter(({ place }) => place.startsWith(ROOT));
    if (rows.some(({ place }) => place === ROOT)) {
      const hasStopped =
        (await this.#listOpenJobs()).length > 0 ||
        Object.keys(this.counts).some((what) => /^(cancel|Retry) of a /.test(what));
      for (const { id, place, refund } of hasStopped ? [] : own)
        if (refund && world.receipts.has(id) && !/race|fallback/.test(place))
          world.fault(`undone by a deploy: #${id} ${place}`);
      return world.count('end: all done');
    }
    if (own.some(({ refund }) => refund && refund.at > (world.refundsBeforeNext ?? Infinity)))
      world.fault('ordering key: the next job has run before an undo');
    world.count(
      own.some(({ isPivot }) => isPivot) ? 'end: undone back to a pivot' : 'end: all undone',
    );
  }
}

/** Runs a seed twice, to show that a limit with room changes no ledger. */
export async function runTwins(pool: pg.Pool, seed: number) {
  const plain = await new Trial(pool, seed, 'node', 'without limits').run();
  const limited = await new Trial(pool, seed, 'node', 'with limits').run();
  const faults = [...plain.faults, ...limited.faults];
  if (plain.ledger !== limited.ledger)
    faults.push(`a limit changed the ledger from [${plain.ledger}] to [${limited.ledger}]`);
  return { faults, counts: limited.counts, story: `${plain.story}\n\n${limited.story}` };
}

const cleared = new WeakSet<pg.Pool>();

/** Empties the tables that a migration leaves empty, and sets the clock back to `now`. */
export async function clear(pool: pg.Pool, now: number): Promise<void> {
  if (!cleared.has(pool)) {
    const { rows } = await pool.query<{ name: string }>(
      `select format('leasehold.%I', tablename) as name from pg_tables where schemaname = 'leasehold'`,
    );
    await pool.query(CREATE_TABLE);
    let deletes = 'delete from imported;';
    for (const { name } of rows)
      if ((await pool.query(`select from ${name}`)).rowCount === 0)
        deletes += `delete from ${name};`;
    await pool.query('drop function leasehold.reject_change cascade');
    await pool.query(
      `create function clear() returns void language plpgsql as $$ begin ${deletes} end $$`,
    );
    // With tables this small, Postgres would plan many statements anew for each call.
    const setting = 'set plan_cache_mode = force_generic_plan';
    await pool.query(
      `${setting}; do $$ begin execute format('alter database %I ${setting}', current_database()); end $$`,
    );
    cleared.add(pool);
  }
  await pool.query('select clear(), test_clock.advance($1::timestamptz - clock_timestamp())', [
    new Date(now),
  ]);
}
