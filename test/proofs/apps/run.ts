/**
 * Runs one app: starts its workers, lets its producers and disturbances work, and then brings every job to its end.
 *
 * No verdict depends on the speed of the machine. A transaction waits for another if Postgres says so while that one is idle.
 * A job is stalled if the app has nothing to do for many rounds, and a slow machine has slow rounds. Functions get the cron
 * when an old version has stopped, and otherwise only if a job could go on while no invocation is open.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { JobFailedError } from 'leasehold';
import type pg from 'pg';

import { createOpener } from '../../../shared/database/adapters.ts';
import { createApp, getPid, toAnswer, replied, withdrawn } from './app.ts';
import { runBackfill, startPrints } from './backfills.ts';
import type { App, Scope } from './app.ts';
import {
  getEvents,
  getNotes,
  getState,
  hasLateCode,
  isLimitWait,
  readEvidence,
  readJobs,
} from './evidence.ts';
import type { Evidence, Note, StoredJob } from './evidence.ts';
import type { Deployment, FunctionHost } from './functions.ts';
import {
  BURST,
  findAction,
  getAdded,
  getChildren,
  getExclusiveKeys,
  getJob,
  getOverruns,
  getSignalPayload,
  LONG,
  QUEUE_BY_TYPE,
} from './plan.ts';
import type { Action, Disturbance, Plan, Producer } from './plan.ts';

/** An empty database. Apps use it one after another, because a new connection costs more than a whole app. */
export interface Database {
  readonly url: string;
  readonly schema: string | undefined;
  readonly host: FunctionHost;
  readonly appPool: pg.Pool;
  readonly leaseholdPool: pg.Pool;
  readonly observer: pg.Pool;
}

interface Run extends Scope {
  readonly app: App;
  readonly host: Deployment | undefined;
  readonly observer: pg.Pool;
  readonly notes: readonly Note[];
}

const ROUND_MS = 80;
/** Longer than the sleep that follows a changed step. */
const ROLLBACK_MS = 500;
/** Longer than any short wait of a plan, than a lease after a kill, and than two polls. */
const IDLE_ROUNDS = 100;
/** A launch whose function was killed is repeated only after 10 s. */
const IDLE_FUNCTION_ROUNDS = 250;
/** The pause after a call of the cron that has moved nothing, as while a killed dispatcher still has its lease. */
const CRON_ROUNDS = 12;
/** The limit if a statement never ends. */
const MAX_ROUNDS = 1500;
/** Longer than a handler outlives its timeout, even if it waits in vain for its locks to be released. */
const OVERRUN_ROUNDS = 160;
const HOLD_MS = 40;
const ROLLBACK = new Error('The producer rolls back.');

export async function runApp(plan: Plan, database: Database): Promise<Evidence> {
  const notes: Note[] = [];
  const host = plan.maxDuration === undefined ? undefined : database.host.deploy(plan, notes);
  const scope: Scope = {
    plan,
    pool: database.appPool,
    database: plan.sharesPool === true ? database.appPool : (host?.pool ?? database.leaseholdPool),
    note: (fact) => void notes.push({ ...fact, at: Date.now() }),
    visits: new Map(),
  };
  const run: Run = {
    ...scope,
    host,
    app: createApp({ ...scope, host }),
    observer: database.observer,
    notes,
  };
  const rounds = [...plan.rounds.entries()];
  const stopOld = plan.changes.length > 0 ? await startOldVersion(run, scope, rounds) : undefined;
  if (plan.isCold === true && host === undefined) await produce(run, rounds.splice(0, 1));
  const workers = await (host ? startFunctions(host) : startWorkers(run, database.url, notes));
  // Functions learn only from their cron that a process of Node has left them its jobs.
  const retire = async (): Promise<void> => await stopOld?.().then(() => host?.cron());
  if (!isRolling(plan)) await retire();
  const watching = new AbortController();
  try {
    const produced = produce(run, rounds);
    const watched = produced.then(() => watchJobs(run, watching.signal));
    await Promise.all([
      produced,
      plan.poller && call(run, 'poller', run.app.startPoller),
      plan.digest && call(run, 'digest', run.app.startDigest),
      plan.backfill && call(run, 'prints', () => startPrints(run.app, plan)),
      ...plan.disturbances.map(async (disturbance) => {
        await waitForNotes(notes, disturbance.afterNotes);
        await call(run, disturbance.do, () => disturb(run, { ...workers, retire }, disturbance));
      }),
    ]);
    let jobs = await endAllJobs(run);
    if (plan.backfill) {
      await call(run, 'backfill', () => runBackfill(run.app, plan));
      jobs = await endAllJobs(run);
    }
    if (getNotes(notes, 'outliving').length > 0) {
      await waitForLateCode(notes);
      jobs = await endAllJobs(run);
    }
    if (jobs.every((job) => getState(job) !== 'open'))
      await Promise.all([readResults(run, jobs), watched]);
  } finally {
    watching.abort();
    await workers.stop();
  }
  notes.sort((left, right) => left.at - right.at);
  const evidence = await readEvidence(database.observer, plan, notes);
  if (plan.countsFirst === true && evidence.jobs.every((job) => getState(job) !== 'open'))
    await call(run, 'counted delete', () => deleteCounted(run, 'mail'));
  if (plan.deletes === true && evidence.jobs.every((job) => getState(job) !== 'open'))
    await call(run, 'delete', () => deleteAll(run, evidence.jobs));
  return evidence;
}

/** It comes last, because the rules need the history. Questions and the jobs of hooks must go without being named. */
async function deleteAll({ app, observer }: Run, jobs: readonly StoredJob[]): Promise<void> {
  const named = jobs.filter(({ type }) => !/\.(?:on[A-Z]|question)/.test(type));
  await app.jobs.delete(named.map(({ id }) => id));
  for (const table of [
    'jobs',
    'job_events',
    'steps',
    'children',
    'signals',
    'tickets',
    'permits',
    'output_chunks',
  ]) {
    const { rowCount } = await observer.query(`select from leasehold.${table}`);
    if (rowCount !== 0) throw new Error(`${rowCount} rows are left in ${table}`);
  }
}

/** No call of the API should throw. */
async function call({ note }: Run, by: string, work: () => Promise<unknown>): Promise<void> {
  await work().catch((error: unknown) =>
    note({ kind: 'threw', by, error: String(error), code: (error as { code?: unknown }).code }),
  );
}

type Workers = Record<'kill' | 'stop', () => Promise<void>> & {
  restart(downMs?: number): Promise<void>;
};

function isRolling({ disturbances }: Plan): boolean {
  return disturbances.some((one) => one.do === 'retire');
}

/** Lets the earlier version add the first round. Returns the function that stops its worker. */
async function startOldVersion(
  run: Run,
  scope: Scope,
  rounds: [number, Producer[]][],
): Promise<() => Promise<void>> {
  const app = createApp({ ...scope, isOld: true, folder: run.host?.folder });
  const running = await app.start();
  const stop = () => running.stop({ timeout: '2 min' });
  if (!isRolling(run.plan)) await stop();
  await produce({ ...run, app }, rounds.splice(0, 1));
  return stop;
}

async function startFunctions(host: Deployment): Promise<Workers> {
  host.beginLosses();
  return { ...host, restart: async () => undefined };
}

/** If the plan has a kill, the first worker begins in a process of its own. */
async function startWorkers(run: Run, url: string, notes: Note[]): Promise<Workers> {
  const { plan, app } = run;
  const hasKill = plan.disturbances.some((one) => one.do === 'kill');
  const killProcess = hasKill ? await startProcess(plan, url, notes) : undefined;
  const second = plan.workers > 1 ? await createApp(run).start() : undefined;
  let first = Promise.resolve(hasKill ? undefined : await app.start());
  const timeout = '2 min';
  return {
    restart: async (downMs = 0) => {
      await (first = first.then(async (running) => {
        if (running === undefined) return undefined;
        await running.stop({ timeout });
        await sleep(downMs);
        return await app.start();
      }));
    },
    kill: async () => {
      await killProcess?.();
      await (first = first.then(() => app.start()));
    },
    stop: async () => {
      await Promise.all([
        killProcess?.(),
        first.then((running) => running?.stop({ timeout })),
        second?.stop({ timeout }),
      ]);
    },
  };
}

/** Returns the function that kills the process. */
async function startProcess(plan: Plan, url: string, notes: Note[]): Promise<() => Promise<void>> {
  const child = fork(join(import.meta.dirname, 'worker-process.js'), [url, JSON.stringify(plan)], {
    execArgv: [],
    stdio: ['ignore', 'pipe', 'inherit', 'ipc'],
  });
  const closed = once(child, 'close');
  if (child.stdout !== null)
    createInterface(child.stdout).on('line', (line) => notes.push(JSON.parse(line) as Note));
  const hasStarted = await Promise.race([once(child, 'message'), closed.then(() => false)]);
  if (hasStarted === false) throw new Error('The process of the worker has not started.');
  return async () => {
    child.kill('SIGKILL');
    await closed;
  };
}

async function produce(run: Run, rounds: Iterable<[number, Producer[]]>): Promise<void> {
  for (const [round, producers] of rounds) {
    const writing = new Set(producers);
    await Promise.all(
      producers.map(async (producer, index) => {
        const by = `producer ${round}.${index}`;
        if (producer.way === 'transaction') await addInTransaction(run, by, producer, writing);
        else await addDirectly(run, by, producer);
        writing.delete(producer);
      }),
    );
  }
}

/** The transaction stays open until the other producers have written all, or until someone waits for it. */
async function addInTransaction(
  run: Run,
  by: string,
  producer: Producer,
  writing: Set<Producer>,
): Promise<void> {
  const { app, pool, note } = run;
  const transaction = (work: (tx: pg.PoolClient) => Promise<void>) =>
    producer.passesTx ? createOpener(pool)(work) : app.jobs.transaction(pool, work);
  let isCommitted = false;
  await call(run, by, async () => {
    try {
      await transaction(async (tx) => {
        if (producer.isRepeatableRead === true)
          await tx.query('set transaction isolation level repeatable read');
        await app.write(by, tx, app.jobs.enqueue, producer.writes);
        writing.delete(producer);
        do await sleep(HOLD_MS);
        while (!(await noteBlocked(run, by, getPid(tx))) && writing.size > 0);
        if (producer.rollsBack === true) throw ROLLBACK;
      });
      isCommitted = true;
    } catch (error) {
      if (error !== ROLLBACK) throw error;
    }
  });
  note({ kind: 'closed', by, isCommitted });
}

/** Returns whether a backend waits for this one. */
async function noteBlocked({ observer, note }: Run, by: string, pid: number): Promise<boolean> {
  const read = () =>
    observer.query<{ pid: number; query: string }>({
      name: 'blocked',
      text: `select pid, query from pg_stat_activity where wait_event_type = 'Lock' and $1 = any (pg_blocking_pids(pid))`,
      values: [pid],
    });
  const before = (await read()).rows;
  if (before.length === 0) return false;
  // The first reading may show the statement before the one that waits.
  for (const row of (await read()).rows)
    if (before.some((one) => one.pid === row.pid)) note({ kind: 'blocked', by, ...row });
  return true;
}

async function addDirectly(run: Run, producer: string, { way, writes }: Producer): Promise<void> {
  const { app, plan, note } = run;
  const addAll = (names: readonly string[]) =>
    way === 'publishList' ? app.publishList(names) : app.jobs.enqueue(names.map(app.request));
  const add = async (by: string, names: readonly string[]): Promise<void> => {
    note({ kind: 'opened', by, keys: getExclusiveKeys(plan, names) });
    await call(run, by, async () => {
      const [first = ''] = names;
      const added = way === 'enqueue' ? [await app.enqueue(first)] : await addAll(names);
      for (const { id, outcome } of added)
        note({ kind: 'added', by, id, isCreated: outcome === 'created' });
    });
    note({ kind: 'closed', by, isCommitted: true });
  };
  for (const write of writes) {
    if ('pauseMs' in write) await sleep(write.pauseMs);
    else if ('add' in write && way === 'enqueue')
      await add(`${producer} ${write.add}`, [write.add]);
  }
  if (way !== 'enqueue') await add(producer, getAdded(writes));
}

/** Follows each job that exists by now to its end. */
async function watchJobs(run: Run, signal: AbortSignal): Promise<void> {
  const { app, observer, plan, note } = run;
  if (plan.watches !== true) return;
  const watch = async (id: string): Promise<void> => {
    let last;
    for await (const update of app.jobs.watch(id, { signal })) last = update;
    // A watcher gets the result as it was sent.
    const answer = toAnswer({ ...plan, parsesResults: false }, String(last?.state), last?.result);
    if (!signal.aborted) note({ kind: 'watched', id, answer, text: last?.text ?? '' });
  };
  const jobs = (await readJobs(observer, plan)).filter(({ planned }) => planned !== undefined);
  await Promise.all(jobs.map(({ id }) => call(run, `watch ${id}`, () => watch(id))));
}

async function waitForNotes(notes: readonly Note[], count: number): Promise<void> {
  const quietRounds = 40;
  for (let quiet = 0; notes.length < count && quiet < quietRounds;) {
    const before = notes.length;
    await sleep(10);
    quiet = notes.length === before ? quiet + 1 : 0;
  }
}

/** Late code can add its letter after all jobs have ended. It never ends if its process was killed or is frozen, so the wait is bounded. */
async function waitForLateCode(notes: readonly Note[]): Promise<void> {
  for (let rounds = 0; rounds < OVERRUN_ROUNDS && hasLateCode(notes); rounds += 1)
    await sleep(ROUND_MS);
}

async function disturb(
  run: Run,
  workers: Workers & { retire(): Promise<void> },
  disturbance: Disturbance,
): Promise<unknown> {
  const { app, observer, plan, note } = run;
  const { jobs } = app;
  const find = async (name: string): Promise<string[]> => {
    const { rows } = await observer.query<{ id: string }>(
      `select id from leasehold.jobs where payload ->> 'name' = $1 and type not like '%.on%'`,
      [name],
    );
    return rows.map(({ id }) => id);
  };
  const cancel = async (ids: readonly string[], work: () => Promise<unknown>): Promise<void> => {
    for (const id of ids) note({ kind: 'cancelling', id });
    await work();
    for (const id of ids) note({ kind: 'cancelled', id, isByTag: disturbance.do !== 'cancel' });
  };
  switch (disturbance.do) {
    case 'cancel':
      for (const id of await find(disturbance.job))
        await cancel([id], () =>
          withTx(run, (tx) => jobs.cancel(plan.passesLists ? [{ id }] : id, { tx })),
        );
      return undefined;
    case 'byKey': {
      const { type } = getJob(plan, disturbance.job);
      const key = toKey(plan, disturbance.job);
      const found = await jobs.get(key);
      if (found !== undefined && found.type !== type) throw new Error(`get found ${found.type}`);
      await withTx(run, (tx) => jobs.reschedule(key, { priority: 'high', tx }));
      if (found && !disturbance.unlessStarted) note({ kind: 'cancelling', id: found.id });
      return await withTx(run, (tx) =>
        jobs.cancel(key, {
          tx,
          reason: disturbance.unlessStarted ? 'unstarted' : 'key',
          unlessStarted: disturbance.unlessStarted,
        }),
      );
    }
    case 'cancelTag': {
      const { tag } = disturbance;
      const tagged = (await readJobs(observer, plan)).filter(({ planned }) =>
        planned?.options.tags?.includes(tag),
      );
      return await cancel(
        tagged.map(({ id }) => id),
        () => jobs.cancelMany({ where: { tag } }),
      );
    }
    case 'cancelOn': {
      const { key } = disturbance;
      const keyed = (await readJobs(observer, plan)).filter(
        ({ planned }) => planned?.cancelKey === key,
      );
      return await cancel(
        keyed.map(({ id }) => id),
        () => publish(run, withdrawn, key),
      );
    }
    case 'answer':
      for (const id of await find(disturbance.job)) await jobs.answer(id, 'question', id);
      return undefined;
    case 'signal':
      for (const id of await find(disturbance.job)) await reply(run, disturbance.job, id);
      return undefined;
    case 'reschedule':
      for (const id of await find(disturbance.job)) await makeDue(run, id);
      return undefined;
    case 'retry': {
      const dead = (await readJobs(observer, plan)).filter((job) => getState(job) === 'dead');
      return await jobs.retry(dead.map(({ id }) => ({ id })));
    }
    case 'retryTag':
      return await jobs.retryMany({ where: { tag: disturbance.tag, state: ['dead'] } });
    case 'schedule':
      await withTx(run, (tx) => app.schedule('leap-day', tx));
      if (!(await jobs.schedules.get('leap-day'))) throw new Error('The schedule is missing.');
      return await withTx(run, (tx) => jobs.schedules.delete('leap-day', { tx }));
    case 'pause':
      await jobs.queues.pause(disturbance.queue);
      await sleep(disturbance.ms);
      return await jobs.queues.resume(disturbance.queue);
    case 'configure':
      await jobs.queues.configure(disturbance.queue, disturbance.during);
      await sleep(disturbance.ms);
      return await jobs.queues.configure(disturbance.queue, disturbance.after);
    case 'setLimits': {
      const getKey = (name: 'seats' | 'units') => app.toLimit({ name, key: 'a', cost: 1 });
      await jobs.limits.set(getKey('seats'), { concurrency: 1 });
      await jobs.limits.set(getKey('units'), { rate: { units: 1, per: LONG, burst: BURST } });
      await sleep(disturbance.ms);
      await withTx(run, (tx) => jobs.limits.reset(getKey('seats'), { tx }));
      return await withTx(run, (tx) => jobs.limits.reset(getKey('units'), { tx }));
    }
    case 'restart':
      return await workers.restart();
    case 'retire':
      // A rollback comes first. Otherwise the old code would hardly ever meet a step of the new.
      if (plan.changes.includes('steps')) await workers.restart(ROLLBACK_MS);
      return await workers.retire();
    case 'kill':
      await workers.kill();
      return note({ kind: 'killed' });
  }
}

function toKey(plan: Plan, name: string) {
  const { type, options } = getJob(plan, name);
  const { dedupKey, debounce, uniqueKey = 'none' } = options;
  const job = { type, queue: QUEUE_BY_TYPE[type] };
  const other = debounce ? { job, debounceKey: debounce.key } : { job, uniqueKey };
  return dedupKey === undefined ? other : { job, dedupKey };
}

function withTx<Result>(
  { app, note, plan, pool }: Run,
  write: (tx: object | null) => Promise<Result>,
): Promise<Result> {
  if (plan.actsIn === undefined) return write(null);
  const act = (tx: pg.ClientBase): Promise<Result> => {
    note({ kind: 'acting', pid: getPid(tx) });
    return write(tx);
  };
  return plan.actsIn === 'ours' ? app.jobs.transaction(pool, act) : createOpener(pool)(act);
}

function makeDue(run: Run, id: string): Promise<unknown> {
  run.note({ kind: 'rescheduling', id });
  return withTx(run, (tx) => run.app.jobs.reschedule(id, { delay: '0 s', tx }));
}

/** A reason to wait that only the app can end. */
interface Hold {
  /** The same for as long as this reason lasts. */
  readonly key: string;
  release(): Promise<unknown>;
}

/** Waits until all open jobs are held back for a reason, ends those reasons, and so on. Returns the jobs as they are then. */
async function endAllJobs(run: Run): Promise<StoredJob[]> {
  const released = new Set<string>();
  const getHolds = (job: StoredJob): Hold[] =>
    findHolds(run, job).filter(({ key }) => !released.has(key));
  for (;;) {
    const { jobs, stalled } = await waitForRest(run, (job) => getHolds(job).length > 0);
    for (const { id } of stalled) run.note({ kind: 'stalled', id });
    const holds = jobs.flatMap(getHolds);
    if (run.plan.countsFirst === true) await call(run, 'dry run', () => tryCounts(run));
    if (holds.length === 0) return jobs;
    for (const { key, release } of holds) {
      released.add(key);
      await call(run, key, release);
    }
  }
}

/** A dry run counts what the history shows. Neither it nor a write with another expected count changes a job. */
async function tryCounts({ app, observer, plan }: Run): Promise<void> {
  const reason = 'only counted';
  const before = await readJobs(observer, plan);
  const wrong: string[] = [];
  for (const type of new Set(plan.jobs.map((job) => job.type))) {
    for (const [verb, state] of [
      ['cancel', 'open'],
      ['retry', 'dead'],
    ] as const) {
      const expected = before.filter((job) => job.type === type && getState(job) === state).length;
      const write = (options: { dryRun?: boolean; expectedCount?: number }) =>
        verb === 'cancel'
          ? app.jobs.cancelMany({ where: { type } }, { reason, ...options })
          : app.jobs.retryMany({ where: { type } }, { reason, ...options });
      const { count } = await write({ dryRun: true });
      if (count !== expected) wrong.push(`${verb} counts ${count} of ${expected} ${type}`);
      await expectMismatch(write({ expectedCount: 999 }));
    }
  }
  const changes = await observer.query(
    'select from leasehold.job_events e where strpos(e::text, $1) > 0',
    [reason],
  );
  if (changes.rowCount !== 0) throw new Error('A job has changed.');
  // Even at rest, a job may expire or reach a time-out meanwhile.
  const [first, last] = [before, await readJobs(observer, plan)].map(
    (jobs) => jobs.flatMap(({ events }) => events).length,
  );
  if (first === last && wrong.length > 0) throw new Error(wrong.join(', '));
}

/** With the count of its dry run, a write goes through. */
async function deleteCounted({ app, observer }: Run, type: string): Promise<void> {
  const read = async () =>
    Number((await observer.query('select from leasehold.jobs where type = $1', [type])).rowCount);
  const stored = await read();
  const { count } = await app.jobs.deleteMany({ where: { type } }, { dryRun: true });
  for (const expectedCount of [count - 1, count + 1].filter((one) => one >= 0))
    await expectMismatch(app.jobs.deleteMany({ where: { type } }, { expectedCount }));
  const kept = await read();
  await app.jobs.deleteMany({ where: { type } }, { expectedCount: count });
  const left = await read();
  if (count !== stored || kept !== stored || left > 0)
    throw new Error(`Of ${stored} ${type}, ${count} were counted, ${kept} kept, and ${left} left.`);
}

async function expectMismatch(write: Promise<unknown>): Promise<void> {
  const code = await write.then(
    () => 'no error',
    (error: { code?: string }) => error.code,
  );
  if (code !== 'count_mismatch') throw new Error(`A wrong expected count gives ${code}.`);
}

function findHolds(run: Run, job: StoredJob): Hold[] {
  const { id, planned, events } = job;
  const { jobs } = run.app;
  const state = getState(job);
  const last = events.findLast(({ type, endsAttempt }) => endsAttempt || type === 'claimed');
  const hold = (what: string, release: Hold['release']): Hold[] => [
    { key: `${what} ${id} ${last?.id}`, release },
  ];
  if (state === 'dead') {
    return hold('resolve', async () => {
      const mayRetry = run.plan.retriesDeadJobs === true && getEvents(job, 'retried').length === 0;
      if (mayRetry && (await jobs.retry(id)).outcome === 'retried') return;
      run.note({ kind: 'cancelling', id });
      await jobs.cancel(id, { state: 'dead' });
    });
  }
  if (state !== 'open') return [];
  if (last?.type === 'released' && last.error?.code === 'step_not_reached') {
    // Removing a job's last finished step looks like a rename (docs/run/versioning.md).
    const needsPerson = (action: Action): boolean =>
      'change' in action && (action.change === 'removed' || action.change === 'unmarked');
    if (planned?.script.some(needsPerson) ?? true)
      return hold('go on', () => jobs.retry(id, { anyway: true }));
    // After three stops by the old code, the job is left to the next tick of the new code. Without
    // a version, that tick doesn't know that it is new, so the job waits for its hourly try.
    if (getEvents(job, 'released').length >= 3)
      return run.plan.hasNoVersion
        ? hold('hourly try', () => makeDue(run, id))
        : hold('tick', () => run.host?.cron() ?? jobs.runDue({ stopAfter: '0 s' }));
  }
  if (planned === undefined) return [];
  // A job whose dedup key is taken in its new queue moves with a later tick.
  if (job.isInOldQueue && job.dedupKey !== null)
    return hold(
      `move ${job.rivals.join()}`,
      () => run.host?.cron() ?? jobs.runDue({ stopAfter: '0 s' }),
    );
  const isDelayed = last === undefined && planned.options.delay === LONG;
  const isSnoozed = last?.type === 'snoozed' && findAction(planned, 'snooze')?.time === LONG;
  // A job whose handler has outlived its attempt pauses for 30 s.
  const isPaused =
    last?.type === 'failed' &&
    last.error?.code === 'run_deadline_exceeded' &&
    getOverruns(planned).length > 0;
  if (isDelayed || isSnoozed || isPaused) return hold('reschedule', () => makeDue(run, id));
  if (last?.type !== 'suspended' || isLimitWait(last)) return [];
  if (job.waits.includes('nudge') && wasKilledInLookup(run, id))
    return hold('nudge', () => jobs.sendSignal(id, 'nudge'));
  if (job.waits.includes('question')) return hold('answer', () => jobs.answer(id, 'question', id));
  if (!job.waits.includes('signal')) return [];
  const isByKey =
    run.plan.signalsByKey === true &&
    !findAction(planned, 'waitFor')?.isEvent &&
    getExclusiveKeys(run.plan, [planned.name]).length > 0 &&
    // If a new job with its dedup key waits for it, it moves without that key (docs/run/declarations.md).
    (job.dedupKey !== null || 'uniqueKey' in toKey(run.plan, planned.name)) &&
    job.rivals.every((rival) => rival === id);
  return hold('signal', () => (isByKey ? replyByKey : reply)(run, planned.name, id));
}

/** The key must name this job, unless that has ended or got a successor meanwhile. */
async function replyByKey(run: Run, name: string, id: string): Promise<unknown> {
  const { app, observer, plan } = run;
  const payload = getSignalPayload(getJob(plan, name));
  const sent = await withTx(run, (tx) =>
    app.jobs.sendSignal(toKey(plan, name), 'signal', payload, { tx }),
  );
  if (sent.id === id) return undefined;
  const job = (await readJobs(observer, plan)).find((one) => one.id === id);
  if (job && getState(job) === 'open' && job.rivals.every((rival) => rival === id))
    throw new Error(`The key of ${name} names ${sent.id}: ${sent.outcome}`);
  return await reply(run, name, id);
}

/** The one exception of rule 11: a crash in code outside of steps can stall its branch until the wait beside it ends. */
function wasKilledInLookup({ notes }: Run, id: string): boolean {
  const last = getNotes(notes, 'looking').findLast((note) => note.id === id);
  return last !== undefined && getNotes(notes, 'killed').some(({ at }) => at >= last.at);
}

function reply(run: Run, name: string, id: string): Promise<unknown> {
  const {
    app: { jobs },
    plan,
  } = run;
  return findAction(getJob(plan, name), 'waitFor')?.isEvent
    ? publish(run, replied, id)
    : withTx(run, (tx) =>
        jobs.sendSignal(id, 'signal', getSignalPayload(getJob(plan, name)), { tx }),
      );
}

/** @param data also the event's key */
async function publish({ app, plan, observer }: Run, event: typeof replied, data: string) {
  if (!plan.publishesInSql) return await app.jobs.publish(event, data);
  await observer.query(
    'select leasehold.publish_event(leasehold.new_job_id(), $1, to_jsonb($2::text), p_key => $2)',
    [event.type, data],
  );
  return await app.jobs.wake();
}

async function waitForRest(
  { observer, plan, pool, database, host, note }: Run,
  isHeld: (job: StoredJob) => boolean,
): Promise<{ jobs: StoredJob[]; stalled: StoredJob[] }> {
  let jobs: StoredJob[] = [];
  let stalled: StoredJob[] = [];
  let count: string | undefined;
  let [rounds, idleRounds, cronRound] = [0, 0, 0];
  const maxIdleRounds = host ? IDLE_FUNCTION_ROUNDS : IDLE_ROUNDS;
  while (idleRounds < maxIdleRounds && rounds < MAX_ROUNDS) {
    const wasAsleep = host?.isAsleep() === true && idleRounds >= cronRound;
    const { rows } = await observer.query<{ count: string; pauses: boolean }>({
      name: 'events',
      // If a handler outlives its attempt, as on a slow machine, its job pauses for 30 s.
      // The watch of a handler that leaves out a step also takes longer there (shared/steps/gaps.ts).
      text: `select count(*), exists (
          select from leasehold.job_state s join leasehold.steps t using (job_id)
          where t.watched_by = s.fencing_token and s.run_at > now()) or exists (
          select from leasehold.job_state s join leasehold.job_events e using (job_id)
          where e.error ->> 'code' in ('run_deadline_exceeded', 'no_progress', 'lease_expired')
            and s.run_at between now() and e.at + interval '31 s') as pauses
        from leasehold.job_events`,
    });
    rounds += 1;
    if (rows[0]?.count !== count)
      [count, rounds, idleRounds, cronRound] = [rows[0]?.count, 0, 0, 0];
    else if (rounds === 1 || wasAsleep) {
      jobs = await readJobs(observer, plan);
      stalled = findUnexplained(plan, jobs, isHeld);
      if (stalled.length === 0) break;
      if (wasAsleep) {
        note({ kind: 'cron', names: stalled.map(({ name, type }) => `${name} (${type})`) });
        await host.cron();
        cronRound = idleRounds + CRON_ROUNDS;
      }
    }
    const isIdle = [pool, database].every((one) => one.idleCount === one.totalCount);
    if (isIdle && rows[0]?.pauses === false) idleRounds += 1;
    await sleep(ROUND_MS);
  }
  return { jobs, stalled };
}

/** The open jobs that are not held, and wait for no job that is. Jobs that wait only for each other are among them. */
function findUnexplained(
  plan: Plan,
  jobs: readonly StoredJob[],
  isHeld: (job: StoredJob) => boolean,
): StoredJob[] {
  const held = new Set(jobs.filter(isHeld));
  const open = jobs.filter((job) => getState(job) === 'open');
  // The loop also visits what it adds.
  for (const other of held) for (const job of open) if (mayWaitFor(plan, job, other)) held.add(job);
  return open.filter((job) => !held.has(job));
}

function mayWaitFor(plan: Plan, job: StoredJob, other: StoredJob): boolean {
  const last = job.events.findLast(({ type, endsAttempt }) => endsAttempt || type === 'claimed');
  if (last?.type === 'claimed') return false;
  if (
    job.planned !== undefined &&
    last?.type === 'suspended' &&
    job.waits.some((name) => name.endsWith('/joined'))
  ) {
    const keys = getExclusiveKeys(plan, getChildren(job.planned));
    const isDuplicate =
      other.planned && getExclusiveKeys(plan, [other.name]).some((key) => keys.includes(key));
    if (other.parentId === job.id || isDuplicate) return true;
  }
  if (job.queue !== other.queue) return false;
  if (job.dedupKey !== null && job.dedupKey === other.dedupKey && getState(other) === 'open')
    return true;
  return (
    job.queue !== plan.fairQueue &&
    job.orderingKey !== null &&
    job.orderingKey === other.orderingKey
  );
}

/** Asks for the result of each job that a producer has got. */
async function readResults(run: Run, jobs: readonly StoredJob[]): Promise<void> {
  const { app, plan, notes, note } = run;
  const added = new Set(getNotes(notes, 'added').map(({ id }) => id));
  for (const { id } of jobs.filter((job) => added.has(job.id))) {
    const answer = await app.jobs.result(id).then(
      (result) => toAnswer(plan, 'succeeded', result),
      (error: unknown) =>
        toAnswer(plan, error instanceof JobFailedError ? 'cancelled' : String(error), null),
    );
    note({ kind: 'result', id, answer });
  }
}
