/**
 * Runs the real dispatcher and workers in virtual time, and kills them. Nothing sweeps or polls, so a lost wake-up shows.
 *
 * - `node`: the loop behind `jobs.start()`, which is started again after a kill.
 * - `functions`: an invocation for each task, with a deadline and a budget of steps, and an exact timer that outlives them.
 */
import { hash } from 'node:crypto';
import type pg from 'pg';

import { createCore } from '../../../functions/app/leasehold.ts';
import type { Runtime } from '../../../functions/app/leasehold.ts';
import type { Duration } from '../../../functions/package/index.ts';
import { dispatch } from '../../../shared/dispatch/dispatcher.ts';
import { createLoop } from '../../../shared/dispatch/loop.ts';
import type { DispatchDeps, Platform } from '../../../shared/dispatch/platform.ts';
import { runTask } from '../../../shared/dispatch/tasks.ts';
import { TIMER_GAP_MS } from '../../../shared/lib/limits.ts';
import type { Sql, SqlRow, Timer } from '../../../shared/lib/ports.ts';
// Time would run away while their first use loads these.
import '../../../functions/app/actions.ts';
import '../../../shared/jobs/payload-defaults.ts';
import '../../../shared/limits/acquire.ts';
import '../../../shared/steps/steps.ts';
import '../../../shared/transaction/commit.ts';
import '../../../shared/transaction/publish-events.ts';
import '../../../shared/transaction/publish.ts';
import '../../../shared/transaction/same-database.ts';
import '../../../shared/transaction/transaction.ts';
import type { SeededRandom } from '../../support/seeded-random.ts';
import type { VirtualTime } from '../steps/time.ts';
import { defineApp } from './app.ts';
import type { Services, Witness } from './app.ts';
import { PLANNED } from './bank.ts';
import type { Bank, Recorder } from './bank.ts';
import { readEnd } from './person.ts';
import { createWriter, CUT } from './writes.ts';
import type { WriteLog } from './writes.ts';

export type Mode = 'node' | 'functions';

/** What outlives the processes. */
export interface World extends Witness, Recorder {
  readonly bank: Bank;
  readonly random: SeededRandom;
  /** Nothing depends on the number of statements, so that two runs with different statements can be compared. */
  readonly isSteady: boolean;
  readonly writes: WriteLog;
  /** The time limit of an attempt, if it isn't the default. */
  readonly timeout: Duration | undefined;
  /** The `version` of the processes that start now. */
  version: number;
  readonly onWaitForCode: () => void;
}

const ROOM = 1000;
const INVOCATION_MS = 300_000;
const never = new Promise<never>(() => undefined);

/** @param onStatement is called before and after each statement of a worker, which is where a kill or a cancel matters */
export function startHost(
  mode: Mode,
  { pool, time, world }: { pool: pg.Pool; time: VirtualTime; world: World },
  onStatement: () => void,
) {
  const { bank, random, isSteady, timeout } = world;
  const rollbacks = new Set<() => void>();
  /** Each ends the pause of the time for one event. */
  const unsent = new Set<() => void>();
  const platform: Platform = {
    workerName: 'worker',
    deadline: () => Infinity,
    waitUntil: () => undefined,
    launch: async (tasks) => {
      if (mode === 'node') return await worker.deps.platform.launch(tasks);
      for (const task of tasks)
        time.timer.after(random.pick([0, 20]), () => {
          const endsAt = time.now() + INVOCATION_MS;
          const limits = { deadline: () => endsAt, maxSteps: random.pick([2, 100, 100]) };
          const { deps } = worker;
          void runTask({ ...deps, platform: { ...deps.platform, ...limits } }, task);
        });
    },
    role: 'function',
    wakeTimer: { kind: 'exact' },
    wakeAt: async (at, keep) =>
      mode === 'node' ? await worker.deps.platform.wakeAt(at) : setAlarm(at, keep),
    feed: { changed: () => undefined, open: () => Promise.reject(new Error('No viewers.')) },
  };
  /** The process of the people and of the timer, which is never killed. */
  const web = startProcess(false);
  let worker = startProcess(true);

  /** A pass drops the times that were asked for before it, unless they are to be kept. */
  const alarms = new Set<() => void>();
  let passes = Promise.resolve();
  function setAlarm(at: number, keep = false): void {
    const cancel = time.timer.after(Math.max(at - time.now(), TIMER_GAP_MS), () => {
      for (const drop of alarms) drop();
      alarms.clear();
      passes = passes.then(() => dispatch(web.deps));
    });
    if (!keep) alarms.add(cancel);
  }

  return {
    ...web,
    sweep: () => platform.wakeAt(time.now()),
    kill: (): void => {
      worker.kill();
      for (const rollBack of rollbacks) rollBack();
      worker = startProcess(true);
      if (mode === 'node') void platform.wakeAt(time.now() + 1000);
    },
  };

  function startProcess(isWorker: boolean) {
    let isAlive = true;
    const timer = time.createTimer(() => isAlive);
    const job = { ...(isSteady && { backoff: '20 s' as const }), ...(timeout && { timeout }) };
    const app = defineApp(world, createServices(timer), { room: ROOM, job });
    const log = (event: string, fields?: { code?: unknown }): void => {
      world.log(`${event} ${toText(fields)}`);
      if (fields?.code === 'step_not_reached') world.onWaitForCode();
    };
    const core = createCore(
      {
        ...app.options,
        version: `${world.version}`,
        logger: { info: () => undefined, warn: log, error: log },
      },
      {
        getInvocation: async () => ({ runtime: { ...runtime, createDeps: () => deps }, platform }),
        options: [],
        mount: undefined,
      },
    );
    const runtime: Runtime = core.createRuntime({ env: {}, sql: createSql(timer, isWorker) });
    runtime.ports.schema.verified = true;
    const deps: DispatchDeps = {
      ...runtime.createDeps(platform),
      clock: time,
      timer,
      random: isSteady ? { next: () => 0.5 } : random,
    };
    if (isWorker && mode === 'node') {
      const poll = (own: DispatchDeps) => dispatch(own).then(() => Infinity);
      Object.assign(deps, {
        platform: createLoop({ ...deps }, { concurrency: 10, poll }).platform,
      });
    }
    return { jobs: core.jobs, saga: app.saga, deps, kill: () => void (isAlive = false) };
  }

  /** @param timer never fires after a kill */
  function createServices(timer: Timer): Services {
    return {
      book: (order) => {
        void time.freeze(async () => {
          if ((await readEnd(pool, order.sagaId)) < Infinity) bank.keysAfterEnd.add(order.key);
        });
        return bank.book(order, timer);
      },
      find: async (key) => bank.find(key),
      refund: (id, key) => bank.refund(id, key, timer),
      ship: (order) => bank.ship(order, timer),
      write: (ctx, deed) => {
        const own = createPool(timer, () => world.deeds?.set(bank.reserveId(), deed));
        return ctx.transaction(deed.place, own, async () => null);
      },
      runWrite: createWriter({
        world,
        timer,
        untilSent: (publishing) => {
          const { promise, resolve } = Promise.withResolvers<void>();
          const release = (): void => {
            if (unsent.delete(release)) resolve();
          };
          unsent.add(release);
          void time.track(promise);
          return publishing.finally(release);
        },
        createPool: (onCommit) => createPool(timer, onCommit),
        isCancelled: async (jobId) => {
          const text = `select from leasehold.job_events where job_id = $1 and type = 'cancelled'`;
          return (await time.freeze(() => pool.query(text, [jobId]))).rowCount !== 0;
        },
        isOpen: async (xid) => {
          const text = `select where pg_xact_status($1) = 'in progress'`;
          return (await time.freeze(() => pool.query(text, [xid]))).rowCount === 1;
        },
      }),
      post: (work, key, jobId) => {
        const { senders, letters } = world.writes;
        // Each job is work of its own, even if its payload equals another's.
        if ((senders.get(key) ?? jobId) !== jobId)
          world.fault(`different work under one key: ${work.place}`);
        if (!senders.has(key) && 'to' in work) letters.push(work);
        senders.set(key, jobId);
      },
      signal: ({ jobId, place }): Promise<unknown> =>
        web.jobs.sendSignal(jobId, place, bank.reserveId()),
      commit: (ctx, name, order, options) => {
        // No key protects a row, so each commit is a booking.
        const id = bank.reserveId();
        const own = createPool(timer, () => bank.land({ ...order, key: `row ${id}` }, id));
        const write = async (): Promise<number> => {
          world.failed.delete(order.place);
          if (random.chance(bank.trouble / 2)) throw new Error(`A ${PLANNED} rollback.`);
          return id;
        };
        return ctx.transaction(name, own, write, options);
      },
    };
  }

  function createSql(timer: Timer, isWorker: boolean): Sql {
    return {
      query: async <Row extends SqlRow>(...[text, values]: Parameters<Sql['query']>) => {
        const routine = /leasehold\.(\w+)/.exec(text)?.[1] ?? '';
        if (text.includes('publish_events')) [...unsent][0]?.();
        const prepared = { name: hash('sha1', text), text, values: [...values] };
        const send = () =>
          time
            .freeze(() => pool.query<Row>(prepared))
            .catch((error: unknown) => {
              world.fault(`statement failed: ${routine}, ${String(error)}`);
              return never;
            });
        const isPoll = /has_deferred_work|queues|declarations/.test(routine);
        const isDisturbed = isWorker && !isPoll && !isSteady;
        if (isDisturbed) onStatement();
        await timer.sleep(isDisturbed && random.chance(0.1) ? 100 : 0);
        // The driver repeats a statement whose response is lost.
        if (isDisturbed && random.chance(0.03)) await send();
        const { rows } = await send();
        if (!isPoll && rows.length > 0)
          world.log(() => `  ${routine} ${toText(values)} -> ${toText(rows)}`);
        if (isDisturbed) onStatement();
        await timer.sleep(0);
        return rows;
      },
    };
  }

  function createPool(timer: Timer, onCommit: () => void): pg.Pool {
    const connect = async (): Promise<unknown> => {
      await timer.sleep(0);
      const client = await time.freeze(() => pool.connect());
      let cut: PromiseWithResolvers<void> | undefined;
      const release = (): void => {
        cut?.resolve();
        if (rollbacks.delete(release))
          void time.track(client.query('rollback').then(() => client.release()));
      };
      rollbacks.add(release);
      const query = async (statement: string | pg.QueryConfig, values?: unknown[]) => {
        if (statement === CUT && rollbacks.has(release)) {
          release();
          cut = Promise.withResolvers();
          // Leasehold tests a broken connection after a pause in real time, so virtual time waits until it gives the client back.
          void time.track(cut.promise);
        }
        if (cut) throw new Error(`Connection terminated unexpectedly, as ${PLANNED}.`);
        if (!rollbacks.has(release)) return await never;
        const result = await time.track(client.query(statement, values));
        if (result.command !== 'COMMIT') return result;
        onCommit();
        onStatement();
        await timer.sleep(0);
        if (random.chance(0.1)) throw new Error('The connection broke.');
        return result;
      };
      return Object.assign(Object.create(client) as object, { query, release });
    };
    return Object.assign(Object.create(pool) as pg.Pool, { connect });
  }
}

/** Short enough for a line of the log. */
function toText(value: unknown = {}): string {
  const text = JSON.stringify(value, (key, part: unknown) =>
    /^(lease_|run_|has_|payload|created_at)/.test(key) ? undefined : part || undefined,
  );
  return text.replaceAll(/[\da-f]{8}-[\da-f-]{23}|["\\]|null,|worker,/g, '').slice(0, 160);
}
