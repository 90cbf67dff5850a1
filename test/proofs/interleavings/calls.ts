/** The vocabulary of the scenes. Each function returns a `Call`. Jobs have short names, and are in the queue `q` by default. */
import { randomUUID } from 'node:crypto';

import { toCall, withHooks } from './app.ts';
import type { App, Call, Child, JobOptions, Lease } from './app.ts';

type Args = Readonly<Record<string, unknown>>;

export const KEY = { ordering_key: 'k' };
export const DEDUP = { dedup_key: 'd' };
export const REPLACE = { ...DEDUP, on_duplicate: 'replace' };
export const BY_OPERATOR = { actor: 'op', reason: 'why' };
/** An id for calls that must be safe to repeat. */
export const SAME_ID = '00000000-0000-7000-8000-000000000001';

/** Calls a routine. Pass a function if the arguments depend on the app. */
export function call(routine: string, args?: Args | ((app: App) => Args)): Call {
  return (app) => app.call(routine, typeof args === 'function' ? args(app) : args);
}

/** Like `call`, and answers with all that the routine returned, or with these columns. */
export function ask(
  routine: string,
  args: Args | ((app: App) => Args),
  ...columns: string[]
): Call {
  return async (app) => {
    const rows = await app.rows(routine, typeof args === 'function' ? args(app) : args);
    app.wake();
    return JSON.stringify(rows, columns.length > 0 ? columns : undefined);
  };
}

/** Makes several calls, and has no answer. */
export function inTurn(...calls: Call[]): Call {
  return async (app) => {
    for (const one of calls) await one(app);
  };
}

export const sql =
  (text: string): Call =>
  (app) =>
    app.query(text);
export const pass =
  (seconds: number): Call =>
  (app) =>
    app.pass(seconds);

// What the app does, in its own transaction.

export function add(name: string, options?: JobOptions): Call {
  return (app) =>
    app.callInTransaction('enqueue_batch', { jobs: [app.toJob(name, options)], actor: 'app' });
}

export function cancelInTransaction(name: string, more?: Args): Call {
  return (app) =>
    app.callInTransaction('cancel_at_commit', { job_id: app.id(name), ...BY_OPERATOR, ...more });
}

export function signalInTransaction(name: string, payload: number, more?: Args): Call {
  return (app) =>
    app.callInTransaction('signal', { job_id: app.id(name), name: 'go', payload, ...more });
}

export const publish: Call = (app) =>
  app.callInTransaction('publish_events', {
    deliveries: {},
    jobs: [],
    keyed: [{ id: app.id('e'), topic: 'paid', payload: '1' }],
    actor: 'app',
  });

// What the app or a person does with a statement of its own.

export function onJob(routine: string, name: string, more?: Args): Call {
  return call(routine, (app) => ({ job_id: app.id(name), ...more }));
}

/** For the routines that take a list of stopped jobs, such as `retry`. */
export function onList(routine: string, ...names: string[]): Call {
  return call(routine, (app) => ({ job_ids: names.map((name) => app.id(name)), ...BY_OPERATOR }));
}

export const cancel = (name: string, more?: Args) =>
  onJob('cancel', name, { ...BY_OPERATOR, ...more });
export const rerun = (name: string) => onJob('rerun', name, BY_OPERATOR);
export const signal = (name: string, payload: number, more?: Args) =>
  onJob('signal', name, { name: 'go', payload, autocommit: true, ...more });
export const configure = (settings: Args) => call('configure_queue', { queue: 'q', settings });
export const pauseQueue = call('set_queue_paused', { queue: 'q', paused: true, actor: 'op' });
export const resumeQueue = call('set_queue_paused', { queue: 'q', paused: false, actor: 'op' });

export function reschedule(name: string, seconds = 0, priority: string | null = null): Call {
  return call('edit_job', (app) => ({
    job_id: app.id(name),
    run_at: app.in(seconds),
    priority,
    actor: 'op',
  }));
}

/** Cancels all jobs of the queue. A locked job leaves more to do, so it tries again when the other call is done. */
export const cancelAll: Call = async (app) => {
  const cancelSome = () => app.rows('cancel_matching', { ...BY_OPERATOR, queue: 'q' });
  for (let tries = 0; (await cancelSome())[0]?.['more'] && tries < 5; tries += 1)
    await app.giveWay();
  app.wake();
};

/** Cancels these jobs in order. A batch stops before a locked job, so the rest is sent again. */
export function cancelBatch(...names: string[]): Call {
  return async (app) => {
    const left = names.map((name) => app.id(name));
    while (left.length > 0) {
      const [row] = await app.rows('cancel_batch', { job_ids: left, ...BY_OPERATOR });
      const done = row?.['cancel_batch'] as { outcomes: string[] };
      left.splice(0, done.outcomes.length);
    }
    app.wake();
  };
}

/** A process of version `build` reports that it is running, and has its type in this queue. */
export function deploy(build: number, queue: string, settings: Args = {}, more?: Args): Call {
  const code = { schedules: {}, queues: { [queue]: withHooks(settings) }, types: { t: queue } };
  const process = { app: 'app', process: `p${build}`, seconds: 180, build };
  return ask('resolve_declarations', { ...code, ...process, ...more }, 'is_refused');
}

// What a worker does.

export const claim =
  (args?: Args): Call =>
  (app) =>
    app.claim(args);
export const work: Call = (app) => app.work();

/** Adds a job and claims it. */
export function start(name: string, options?: JobOptions): Call {
  return inTurn(add(name, options), claim({ queue: options?.queue }));
}

/** Ends an attempt with this routine. */
export function report(routine: string, name: string, more?: Args): Call {
  return call(routine, (app) => ({ ...app.forget(app.held(name)), ...more }));
}

/** Calls a routine under a job's lease, and lets the attempt go on. */
export function underLease(routine: string, name: string, more?: Args): Call {
  return call(routine, (app) => ({ ...app.held(name).lease, ...more }));
}

export const complete = (name: string) => report('complete', name);
export const fail = (name: string) => report('fail', name, { error: '"no"', class: 'transient' });
export const die = (name: string) => report('fail', name, { error: '"no"', class: 'permanent' });
export const snooze = (name: string) => report('snooze', name, { delay_ms: 60_000 });
export const heartbeat = (name: string) => underLease('heartbeat', name, { step: 1 });
export const crash =
  (name: string): Call =>
  async (app) =>
    void app.forget(app.held(name));

/** Calls one of the routines that serve several attempts, and repeats the locked requests. `list` is the name of its argument. */
export function inBatch(
  routine: string,
  list: string,
  names: readonly string[],
  more?: Args,
): Call {
  return async (app) => {
    const outcomes = new Map<string, unknown>(names.map((name) => [name, 'locked']));
    for (const isRepeat of [false, true]) {
      const left = names.filter((name) => outcomes.get(name) === 'locked');
      if (left.length === 0) break;
      if (isRepeat) await app.giveWay();
      const requests = left.map((name) => ({ ...app.held(name).lease, ...more }));
      const rows = await app.query(
        `select * from ${toCall(routine, { owner: 'w', [list]: requests })}`,
      );
      left.forEach((name, at) => outcomes.set(name, rows[at]?.['outcome']));
      app.wake();
    }
    return [...outcomes.values()].join();
  };
}

/** Completes jobs as a busy worker does. */
export function completeBatch(...names: string[]): Call {
  return async (app) => {
    const reports = names.map((name) => app.forget(app.held(name)));
    await app.call('complete_batch', { owner: 'w', reports, wait: false });
  };
}

/**
 * Completes a job, and wakes nobody but the worker that gets its slot.
 *
 * @param isEarly whether that worker is on its way already, with the launch `SAME_ID`
 */
export function passSlot(name: string, isEarly = false): Call {
  return async (app) => {
    const { memory } = app;
    const launchId = isEarly ? SAME_ID : app.id(`l${name}`);
    const [row] = await app.query(`
      select * from ${toCall('complete', { ...app.forget(app.held(name)) })},
        leasehold.pass_slot('["q"]', 100, case when outcome = 'succeeded' then '${launchId}'::uuid end, 32, 7, ${isEarly}, null,
          case when keyed_queue is null then 'q' end)`);
    if (row?.['next_queue'] && !isEarly) await app.claim({ launch_id: launchId });
    const watchdogMs = memory.nowMs + 30_000;
    memory.timerMs = Math.min(memory.timerMs, row?.['more_due'] ? 0 : watchdogMs);
  };
}

export const completeAndClaim = (name: string) =>
  reportAndClaim('complete_batch', name, (lease) => ({
    owner: 'w',
    reports: [lease],
    wait: false,
  }));
export const failAndClaim = (name: string) =>
  reportAndClaim('fail', name, (lease) => ({ ...lease, error: '"no"', class: 'transient' }));

/** Reports and claims in one statement. Whatever that statement leaves out is sent alone. */
function reportAndClaim(
  routine: 'complete_batch' | 'fail',
  name: string,
  toArgs: (lease: Args) => Args,
): Call {
  return async (app) => {
    const reports = toArgs(app.forget(app.held(name)));
    const claimArgs = { queue: 'q', owner: 'w', claim_id: randomUUID() };
    const isReported = `(select bool_or(outcome not in ('lease_lost', 'locked')) from ended)`;
    const rows = await app.query(`
      with ended as materialized (select * from ${toCall(routine, reports)})
      select e.outcome, c.*, c.ordinality is not null and c.job_id is null as is_left_out from ended e
      left join ${toCall('claim_after_report', claimArgs).slice(0, -1)}, p_is_reported => ${isReported}) with ordinality c on true`);
    const isLocked = rows[0]?.['outcome'] === 'locked';
    const outcome = isLocked ? await app.call(routine, reports) : rows[0]?.['outcome'];
    if (rows[0]?.['is_left_out']) await app.claim(claimArgs);
    else app.run(rows.filter((row) => row['job_id'] !== null));
    app.wake();
    return outcome;
  };
}

/** Wakes parents and claims in one statement. If that leaves the claim out, it is sent alone. */
export const wakeAndClaim: Call = async (app) => {
  const args = { queue: 'q', owner: 'w', claim_id: randomUUID() };
  const rows = await app.query(`
    with woken as materialized (select leasehold.wake_parents())
    select c.*, c.ordinality is not null and c.job_id is null as is_left_out from woken
    left join ${toCall('claim_after_report', args).slice(0, -1)}, p_is_reported => (select true from woken)) with ordinality c on true`);
  if (rows[0]?.['is_left_out']) await app.claim(args);
  else app.run(rows.filter((row) => row['job_id'] !== null));
  app.wake();
};

/** Makes the n-th call of a running job's handler, counted from 0. */
export function step(name: string, at = 0): Call {
  return async (app) => {
    const job = app.held(name);
    const next = job.steps?.[at];
    if (next === undefined) throw new Error(`The job "${name}" has no step ${at}.`);
    return (await app.step(job, next))['outcome'];
  };
}

/** Makes a handler's first calls. */
export function steps(name: string, count: number): Call {
  return inTurn(...Array.from({ length: count }, (_, at) => step(name, at)));
}

/** Options for a job that starts children, and then waits for them. */
export function parentOf(children: readonly Child[], onDeadChild?: string): JobOptions {
  const kind = onDeadChild === 'fail' ? 'call' : 'spawn';
  return {
    steps: [
      [kind, 'c', children],
      ['join', 'c', onDeadChild],
    ],
  };
}

/** A person takes the next job that needs one. */
export function take(person: string, claimId: string = randomUUID()): Call {
  return async (app) => {
    const args = { owner: person, claim_id: claimId, lease_seconds: 100 };
    const [row] = await app.rows('claim_as_person', args);
    app.wake();
    if (row === undefined || app.memory.isRacing) return row ? 'taken' : undefined;
    const lease = { job_id: row['job_id'], owner: person, fencing_token: row['fencing_token'] };
    app.memory.held[person] = { lease: lease as Lease };
    return undefined;
  };
}

// What the dispatcher does.

export const poll: Call = (app) => app.poll();
export const deferred: Call = (app) => app.runDeferredWork();
export const dispatch: Call = (app) => app.dispatch();
export const retain = call('retain', { limit: 100, key_hours: 24 });

/** The rest of the deployment does all that it can, without time passing and without the jobs that are running already. */
export const others: Call = async (app) => {
  for (let round = 0; round < 2; round += 1) {
    const running = app.memory.running.splice(0);
    await app.dispatch();
    await app.work();
    app.memory.running.push(...running);
  }
};
