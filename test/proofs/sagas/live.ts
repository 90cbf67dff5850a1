/**
 * Runs many sagas at once in one database and in real time, in three Node processes or on workerd. The hosts get SIGKILL, the
 * limits are tight, some sagas expire, and three operators cancel, retry and answer without knowing of each other.
 *
 * The seeds fix the programs but not the timing, so a fault prints the program and the ledger of its trip.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';

import { PermanentError, StepNotDone } from '../../../functions/package/index.ts';
import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { migrate } from '../../../infra/migrate.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import type { Timer } from '../../../shared/lib/ports.ts';
import { deployWorker } from '../../hosts/support/cloudflare/host.ts';
import { buildWorker } from '../../support/build-worker.ts';
import { serveFetch } from '../../support/loopback-server.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { addStateChecks } from '../../support/sql/state-checks.ts';
import { createDatabase, createPool } from '../databases.ts';
import type { Lab } from '../experiment.ts';
import { printCounts } from '../runner.ts';
import type { Counts } from '../runner.ts';
import { Bank, createDice, PLANNED } from './bank.ts';
import type { Order } from './bank.ts';
import { judgeLedger } from './judge.ts';
import { SETTLE_MS, SPEED } from './live-app.ts';
import type { Command } from './live-app.ts';
import {
  findCause,
  findOverlappingPivot,
  listCompleted,
  listOpenJobs,
  lookUp,
  readEnd,
} from './person.ts';
import type { OpenJob } from './person.ts';
import { describeProgram, getProgram, withLimits } from './program.ts';

const PROCESSES = 3;
const OPERATORS = 3;
const SAGAS_PER_KILL = 30;
const ARRIVAL_MS = 100;
/** The run fails if no job has stopped or ended for this long. */
const STALL_MS = 120_000;
const WORKER = 'test/hosts/cloudflare/workers/saga-app.ts';

const FAST: Timer = {
  sleep: (ms) => sleep(ms / SPEED),
  after: (ms, fire) => NODE_PORTS.timer.after(ms / SPEED, fire),
};

interface Host {
  readonly url: string;
  /** Kills it, and starts it again. */
  kill(): Promise<void>;
  stop(): Promise<void>;
}

export async function runLive(
  lab: Lab,
  where: 'processes' | 'workerd',
  seeds: readonly number[],
): Promise<string[]> {
  await using cleanup = new AsyncDisposableStack();
  const startedAt = Date.now();
  const { url } = await createDatabase(lab.server, { isDurable: false });
  await migrate({ connectionString: url });
  await addStateChecks(url);
  const run = new LiveRun(
    cleanup.adopt(createPool(url, 6), (pool) => pool.end()),
    seeds,
  );
  const bank = cleanup.adopt(await serveFetch((request) => run.serveBank(request)), (own) =>
    own.close(),
  );
  const starts =
    where === 'workerd' ? [startWorkerd] : Array.from({ length: PROCESSES }, () => startProcess);
  for (const start of starts)
    run.hosts.push(cleanup.adopt(await start(url, bank.url('')), (host) => host.stop()));
  await run.play();
  await run.judge();
  printCounts(lab, run.counts);
  const seconds = Math.round((Date.now() - startedAt) / 1000);
  lab.print(
    `  sagas --${where}: ${seeds.length} seeds from ${seeds[0]} in ${seconds} s, ${run.faults.size} faults`,
  );
  return [...run.faults];
}

class LiveRun {
  readonly faults = new Set<string>();
  readonly counts: Counts = {};
  readonly hosts: Host[] = [];
  readonly #pool: pg.Pool;
  readonly #seeds: readonly number[];
  readonly #random: SeededRandom;
  readonly #bank: Bank;
  readonly #programs = new Map<string, string>();
  readonly #counted = new Set<string>();
  #hasAllSagas = false;

  constructor(pool: pg.Pool, seeds: readonly number[]) {
    const [seed = 0] = seeds;
    this.#pool = pool;
    this.#seeds = seeds;
    this.#random = new SeededRandom(seed);
    this.#bank = new Bank(createDice(seed), FAST, {
      log: () => undefined,
      count: (what) => this.#count(what),
      fault: (text) => void this.faults.add(text),
    });
    this.#bank.trouble = 0.2;
  }

  async serveBank(request: Request): Promise<Response> {
    const bank = this.#bank;
    const order = (await request.json()) as Order & { id: unknown; sentAt: number };
    const routes: Record<string, () => unknown> = {
      '/book': () => {
        void readEnd(this.#pool, order.sagaId).then(
          (at) => at < order.sentAt && bank.keysAfterEnd.add(order.key),
        );
        return bank.book(order, FAST);
      },
      '/find': () => bank.find(order.key),
      '/refund': () => bank.refund(order.id, order.key, FAST),
      // Nobody can wait for the request of a killed process, so only its arrival is judged.
      '/ship': () => bank.ship(order, { ...FAST, sleep: () => Promise.resolve() }),
    };
    try {
      return Response.json({ value: await routes[new URL(request.url).pathname]?.() });
    } catch (error) {
      if (error instanceof StepNotDone) return Response.json({}, { status: 503 });
      return Response.json({}, { status: error instanceof PermanentError ? 402 : 500 });
    }
  }

  async play(): Promise<void> {
    await Promise.all([
      this.#addSagas(),
      ...Array.from({ length: OPERATORS }, () => this.#operate()),
    ]);
    // A request that nobody has waited for must be in the ledger too.
    await sleep(SETTLE_MS / 2);
  }

  async #addSagas(): Promise<void> {
    let kills = Promise.resolve();
    for (const [index, seed] of this.#seeds.entries()) {
      const random = new SeededRandom(seed);
      const place = `trip${seed}`;
      const hasPermit = seed % 8 === 0;
      const parts = withLimits(getProgram(seed, random), () =>
        random.pick([undefined, undefined, 'rate', hasPermit ? 'rate' : 'permit'] as const),
      );
      const hasKey = random.chance(0.2);
      const options = {
        uniqueKey: place,
        ...(hasKey && { orderingKey: `customer ${Math.floor(index / 10)}` }),
        // Those that have to wait are the likeliest to expire.
        ...(random.chance(hasKey || hasPermit ? 0.6 : 0.1) && {
          expiresIn: `${random.between(1, 2)} s` as const,
        }),
      };
      this.#programs.set(place, describeProgram(parts));
      do await sleep(ARRIVAL_MS);
      while (
        !(await this.#send({
          do: 'enqueue',
          payload: { parts, place, basis: [], hasPermit },
          options,
        }))
      );
      if (index % SAGAS_PER_KILL !== SAGAS_PER_KILL / 2) continue;
      await kills;
      kills = this.#random.pick(this.hosts)?.kill() ?? kills;
      this.#count('kills');
    }
    await kills;
    this.#hasAllSagas = true;
  }

  /** One operator, who stays until only dead sagas are left. */
  async #operate(): Promise<void> {
    const random = this.#random;
    let last = { view: '', at: Date.now() };
    for (;;) {
      await sleep(random.between(200, 600));
      const hadAllSagas = this.#hasAllSagas;
      const open = await listOpenJobs(this.#pool);
      const sagas = open.filter(({ type }) => type === 'saga');
      const dead = sagas.filter(({ state }) => state === 'dead');
      const rest = open.filter((job) => !dead.includes(job));
      const view = JSON.stringify(rest.map(({ id, state }) => [id, state]));
      if (view !== last.view) last = { view, at: Date.now() };
      // Between two undos of a saga, no job is open for a moment.
      if (hadAllSagas && rest.length === 0 && Date.now() - last.at > SETTLE_MS) return;
      if (Date.now() - last.at > STALL_MS)
        return void this.faults.add(`no end: ${JSON.stringify(rest)}`);
      for (const { code, message } of dead.filter((job) => !findOverlappingPivot(job)))
        if (!message.includes(PLANNED) && !/lease_expired|child_failed/.test(code))
          this.faults.add(`unplanned death: ${code}, ${message}`);

      // All operators go for the oldest question, so that they collide.
      const asking = rest.find(
        ({ stoppedAt }) => stoppedAt && Date.now() - stoppedAt.getTime() > SETTLE_MS / 2,
      );
      if (asking) await this.#answer(asking);
      const victim = random.pick(sagas.filter(({ state }) => state === 'live'));
      if (victim && !hadAllSagas && random.chance(0.12)) await this.#cancel(victim);
      // A dead saga keeps its ordering key, so in the end each is retried or cancelled.
      const job = random.pick(dead);
      if (job)
        await (random.chance(hadAllSagas ? 0.1 : 0.6) ? this.#retry(job) : this.#cancel(job));
    }
  }

  async #answer(job: OpenJob): Promise<unknown> {
    const mistake = findOverlappingPivot(job);
    const cause = findCause(job) ?? mistake;
    if (cause === undefined) {
      this.faults.add(`asked in vain: ${job.code}, ${job.message}`);
      return await this.#cancel(job);
    }
    for (const what of ['sagas in which a person is asked', `sagas that ask: ${cause}`]) {
      if (!this.#counted.has(job.owner + what)) this.#count(what);
      this.#counted.add(job.owner + what);
    }
    if (mistake) return await this.#cancel(job);
    const { step, choice, resolution } = lookUp(job, this.#bank);
    if (job.code === 'question')
      return await this.#send({ do: 'answer', id: job.id, step, choice });
    if (cause.startsWith('unknown outcome'))
      await callValue(createPgSql(this.#pool, NODE_PORTS), 'resolve_step', resolution);
    return await (job.type === 'saga' && this.#random.chance(0.25)
      ? this.#cancel(job)
      : this.#retry(job));
  }

  #cancel({ id, state }: OpenJob): Promise<boolean> {
    return this.#send({ do: 'cancel', id, options: state === 'dead' ? { state } : {} });
  }

  #retry({ id, steps }: OpenJob): Promise<boolean> {
    const random = this.#random;
    if (random.chance(0.15)) return this.#send({ do: 'rerun', id });
    const fromStep = random.chance(0.2) && random.pick(steps);
    return this.#send({
      do: 'retry',
      id,
      options: fromStep ? { fromStep } : { anyway: random.chance(0.3) },
    });
  }

  /** Returns false if the host is down. */
  async #send(command: Command): Promise<boolean> {
    const url = this.#random.pick(this.hosts)?.url ?? '';
    const result = await fetch(url, { method: 'POST', body: JSON.stringify(command) })
      .then((response) => response.json() as Promise<{ outcome?: string; error?: string }>)
      .catch(() => undefined);
    if (result?.error) this.faults.add(`${command.do} failed: ${result.error}`);
    else if (result) this.#count(`${command.do}: ${result.outcome ?? 'done'}`);
    return result !== undefined;
  }

  async judge(): Promise<void> {
    const completed = await listCompleted(this.#pool);
    const results = completed.flatMap(({ result }) => result);
    for (const wrong of judgeLedger(this.#bank, results, {
      failed: new Set(),
      losers: new Map(),
    })) {
      const trip = /#\d+ ([^.]+)/.exec(wrong)?.[1] ?? '';
      const ledger = this.#bank.ledger.filter(({ place }) => place.startsWith(`${trip}.`));
      this.faults.add(`${wrong} in ${this.#programs.get(trip) ?? trip}: ${JSON.stringify(ledger)}`);
    }
    const { rows } = await this.#pool.query<Counts>(`
      select (select deadlocks::int from pg_stat_database where datname = current_database()) as deadlocks,
        count(*) filter (where e.type = 'cancelled' and e.details ->> 'reason' = 'expired')::int as "end: expired",
        count(*) filter (where e.type = 'lease_expired')::int as "expired leases",
        count(*) filter (where e.details::text ~ '"(rate|permit)"')::int as "waits for a limit"
      from leasehold.job_events e`);
    Object.assign(this.counts, rows[0], {
      'end: all done': completed.filter(({ place }) => place).length,
      refunds: this.#bank.refunds,
    });
    if (this.counts['deadlocks']) this.faults.add('Postgres found a deadlock');
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }
}

async function startProcess(databaseUrl: string, bankUrl: string): Promise<Host> {
  const start = async () => {
    const child = fork(new URL('worker-process.ts', import.meta.url), {
      env: { ...process.env, DATABASE_URL: databaseUrl, BANK_URL: bankUrl },
    });
    const exit = once(child, 'exit');
    const [url] = (await Promise.race([once(child, 'message'), exit])) as unknown[];
    if (typeof url !== 'string') throw new Error('A process of the app did not start.');
    return {
      url,
      stop: async () => {
        if (child.kill('SIGKILL')) await exit;
      },
    };
  };
  const host: Host = {
    ...(await start()),
    kill: async () => {
      await host.stop();
      Object.assign(host, await start());
    },
  };
  return host;
}

async function startWorkerd(databaseUrl: string, bankUrl: string): Promise<Host> {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-sagas-'));
  const worker = await deployWorker(
    await buildWorker(folder, WORKER),
    { databaseUrl, observerUrl: '', variables: { BANK_URL: bankUrl, PLAN: 'paid' } },
    join(folder, 'storage'),
  );
  await worker.fireCron();
  // It fails while the Worker is down.
  const cron = setInterval(() => void worker.fireCron().catch(() => undefined), 60_000 / SPEED);
  return {
    url: worker.url,
    kill: () => worker.kill(),
    stop: async () => {
      clearInterval(cron);
      await worker.stop();
      rmSync(folder, { recursive: true, force: true });
    },
  };
}
