import pg from 'pg';

import { callStep, pause } from '../../../support/sql/step-calls.ts';
import type { StepAnswer } from '../../../support/sql/step-calls.ts';
import type { Actor, Steps } from './actor.ts';
import type { Claimed } from './held-lease.ts';
import { short, STEP_TYPES } from './producer.ts';

type StepArgs =
  Parameters<typeof callStep> extends [unknown, unknown, ...infer Rest] ? Rest : never;

/** The handler stops here: its job waits, its lease is lost, or its process ends. */
class Stopped extends Error {}

/** One attempt of a job with steps. Its methods with the name of a job type are the handlers. */
class Attempt {
  readonly #actor: Actor;
  readonly #lease: Claimed;
  readonly #sent: StepArgs[] = [];
  #recorded = new Map<string, { state: string; count: number }>();

  constructor(actor: Actor, lease: Claimed) {
    this.#actor = actor;
    this.#lease = lease;
  }

  /** Reads what earlier attempts have recorded. A call of the previous attempt may arrive first. */
  async *load(): Steps {
    const { job_id: jobId, owner, fencing_token: fencingToken } = this.#lease;
    if (fencingToken === '1') return;
    const old = { ...this.#lease, fencing_token: String(Number(fencingToken) - 1) };
    if (this.#chance(0.3))
      yield* this.#send(['spawn', `token ${old.fencing_token} is late`, []], old);
    const rows = yield* this.#actor.ask(`load the steps of ${short(jobId)}`, (sql) =>
      sql.query<{ name: string; state: string; count: number }>(
        'select name, state, count from leasehold.load_steps($1, $2, $3) order by name',
        [jobId, owner, fencingToken],
      ),
    );
    if (rows.length === 0) throw new Stopped();
    this.#recorded = new Map(rows.map((row) => [row.name, row]));
  }

  /** A step with a check, a step in the handler's own transaction, and a sleep. */
  async *charge(): Steps {
    const { outside } = this.#actor.world;
    const state = this.#recorded.get('charge')?.state;
    if (state === undefined || !outside.has(this.#lease.job_id)) {
      const isRepeat = outside.has(this.#lease.job_id);
      yield* this.#step('save_step', 'charge', 'begun');
      if (isRepeat) this.#actor.world.breaks('effects_once', `${this.#lease.job_id} charges again`);
      outside.add(this.#lease.job_id);
      if (this.#chance(0.4)) throw new Stopped();
    }
    yield* this.#step('save_step', 'charge', 'done', this.#lease.fencing_token);
    yield* this.#book();
    yield* this.#step('wait', 'cool off', 'sleep', 200);
  }

  async *loop(): Steps {
    for (let iteration = this.#recorded.get('copy')?.count ?? 0; iteration < 2; iteration += 1) {
      yield* this.#step('save_step', `copy/${iteration}/read`, 'done', this.#lease.fencing_token);
      if (this.#chance(0.2)) yield* this.#step('wait', `copy/${iteration}/rest`, 'sleep', 50);
      yield* this.#step('next_iteration', 'copy', iteration + 1, iteration === 0 ? '1' : null);
      if (!this.#chance(0.2)) continue;
      const reportsOn = [this.#lease.job_id];
      yield* this.#actor.ask('pause', async (sql) => (await pause(sql, this.#lease)).outcome, {
        reportsOn,
      });
      throw new Stopped();
    }
  }

  /** Each wait gets one signal, at about the same time. More signals would hide a lost wake-up. */
  async *signals(): Steps {
    for (const [name, timeoutMs] of [
      ['first', null],
      ['second', 100],
    ] as const) {
      if (!this.#recorded.has(name)) this.#actor.world.toSignal.push(this.#lease);
      yield* this.#step('wait', name, 'signal', timeoutMs, { signals: ['go'] });
    }
  }

  async *children(): Steps {
    const { random } = this.#actor;
    const jobs = Array.from({ length: random.between(1, 2) }, () => ({
      id: this.#actor.uuid(),
      queue: this.#lease.queue,
      type: 'plain',
      payload: {},
      priority: 'urgent',
      max_attempts: 1,
      ...(random.chance(0.2) && { ordering_key: 'children' }),
      ...(random.chance(0.2) && { dedup_key: 'plain 0' }),
    }));
    yield* this.#step('spawn', 'parts', jobs);
    yield* this.#step('wait', 'parts/joined', 'join', null, {
      on_dead_child: random.pick(['continue', 'fail', 'wait']),
    });
  }

  async *ask(): Steps {
    const timeoutMs = this.#actor.random.pick([null, 0, 300]);
    yield* this.#step('wait', 'approve', 'question', timeoutMs, { question: 'Approve?' });
  }

  async *#book(): Steps {
    const { job_id: jobId } = this.#lease;
    try {
      // Sent even if the step is checkpointed, as after a lost answer.
      yield* this.#actor.ask(
        `book ${short(jobId)} in a transaction`,
        async (sql) => {
          await sql.query(`insert into app.step_effects values ($1, 'book')`, [jobId]);
          return await callStep(sql, this.#lease, 'save_step', 'book', 'done', null, 0, 0, true);
        },
        { reportsOn: [jobId] },
      );
    } catch (error) {
      const code = error instanceof pg.DatabaseError ? error.code : undefined;
      if (code === 'LH004' || code === 'LH008') throw new Stopped();
      if (code !== 'LH005') throw error;
    }
  }

  /** Makes the call unless its step is done. Afterwards, any call of this attempt may arrive once more. */
  async *#step(...call: StepArgs): Steps {
    const { random, world } = this.#actor;
    if (this.#recorded.get(call[1] as string)?.state === 'done') return;
    if (this.#chance(0.08)) yield* this.#actor.pause(random.between(15, 40));
    const { outcome } = yield* this.#send(call);
    this.#sent.push(call);
    if (this.#chance(0.35)) yield* this.#send(random.pick(this.#sent) ?? call);
    if (outcome === 'saved' || outcome === 'exists') return;
    if (outcome === 'lease_lost') world.tally.leasesLost += 1;
    else if (!['suspended', 'cancelled', 'cancel_requested'].includes(outcome))
      throw new Error(`${call[0]} was refused: ${outcome}`);
    world.hint(this.#lease.queue, random);
    throw new Stopped();
  }

  #send(call: StepArgs, lease = this.#lease): Steps<StepAnswer> {
    const [routine, name] = call;
    const what = `${routine} ${JSON.stringify(name)} of ${short(lease.job_id)} (${lease.fencing_token})`;
    // A wait commits late, so that signals and children often arrive in between.
    const options = { held: routine === 'wait' ? 3 : 0, reportsOn: [lease.job_id] };
    // Half of the jobs race each wait against a signal that never comes.
    const send = routine === 'wait' && /[0-7]$/.test(lease.job_id) ? raceWait : callStep;
    return this.#actor.ask(what, (sql) => send(sql, lease, ...call), options);
  }

  #chance(share: number): boolean {
    return this.#actor.world.weather.hasSteps && this.#actor.random.chance(share);
  }
}

const raceWait: typeof callStep = async (sql, lease, _routine, name, kind, timeout_ms, options) => {
  const loser = { name: 'loser', kind: 'signal', options: { signals: ['never'] } };
  const [answer] = await sql.query<StepAnswer>(
    'select outcome, state, result from leasehold.wait($1, $2, $3, $4)',
    [
      lease.job_id,
      lease.owner,
      lease.fencing_token,
      JSON.stringify([{ name, kind, timeout_ms, options }, loser]),
    ],
  );
  if (answer === undefined) throw new Error('wait returned no row');
  return answer;
};

/**
 * Runs the steps of a job, if its type has any.
 *
 * @returns whether the handler has reached its end
 */
export async function* runSteps(actor: Actor, lease: Claimed): Steps<boolean> {
  const type = STEP_TYPES.find((one) => one === lease.type);
  if (type === undefined) return true;
  const attempt = new Attempt(actor, lease);
  try {
    yield* attempt.load();
    yield* attempt[type]();
    return true;
  } catch (error) {
    if (error instanceof Stopped) return false;
    throw error;
  }
}
