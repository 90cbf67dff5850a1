import { GaveUp, type Actor, type Steps } from './actor.ts';
import type { Control } from './control.ts';
import type { Session } from './session.ts';
import type { World } from './world.ts';

const START = { ended: false, waiting: false, going: Promise.resolve(), life: 1 };
/** After this time, the stage checks whether a statement waits for a lock. */
const LOOK_AFTER_MS = 2;

interface Part {
  readonly role: string;
  readonly weight: number;
  /** Starts a new process for this role. */
  readonly start: () => { readonly actor: Actor; readonly steps: Steps };
  actor: Actor;
  steps: Steps;
  ended: boolean;
  /** Whether its current step waits for another transaction. */
  waiting: boolean;
  going: Promise<void>;
  /** Number of processes that this part has had. */
  life: number;
}

interface Killed {
  readonly session: Session;
  readonly waiting: boolean;
  readonly going: Promise<void>;
}

/**
 * Runs one actor at a time. When a statement waits for another transaction, the other actors go on. Before each step,
 * the stage finds out which actors wait. So a seed gives the same order each time.
 */
export class Stage {
  readonly #world: World;
  readonly #control: Control;
  readonly #parts: Part[] = [];

  constructor(world: World, control: Control) {
    this.#world = world;
    this.#control = control;
  }

  /** @param weight how often the actor runs, compared with the others */
  add(role: string, weight: number, start: Part['start']): void {
    this.#parts.push({ role, weight, start, ...start(), ...START });
  }

  get actors(): readonly Actor[] {
    return this.#parts.map(({ actor }) => actor);
  }

  /** Whether all actors of a role have ended. */
  hasEnded(role: string): boolean {
    return this.#parts.every((part) => part.role !== role || part.ended);
  }

  /** Runs one step of an actor that does not wait. */
  async step(): Promise<void> {
    await this.#stepOf(this.#parts.filter(({ ended, waiting }) => !ended && !waiting));
  }

  /**
   * Runs the actors of a role until their transactions are closed. An actor that waits for another transaction is
   * left out.
   */
  async letCommit(role: string): Promise<void> {
    for (;;) {
      const open = this.#parts.filter(
        (part) => part.role === role && part.actor.session.isOpen && !part.waiting && !part.ended,
      );
      if (open.length === 0) return;
      await this.#stepOf(open);
    }
  }

  async #stepOf(ready: readonly Part[]): Promise<void> {
    const part = this.#world.random.pick(ready.flatMap((one) => Array<Part>(one.weight).fill(one)));
    if (part === undefined) return await this.#waitForDeadlockCheck();
    this.#world.tally.steps += 1;
    const { life } = part;
    part.waiting = true;
    part.going = part.steps.next().then(
      ({ done }) => {
        if (part.life === life) this.#endStep(part, done === true);
      },
      async (error: unknown) => {
        if (part.life === life) await this.#restartAfterError(part, error);
      },
    );
    await this.#untilIdle(part, true);
    for (const other of this.#parts)
      if (other.waiting && other !== part) await this.#untilIdle(other);
  }

  /** Kills the process of an actor and rolls its transaction back. A new process takes its place. */
  async kill(): Promise<void> {
    const part = this.#world.random.pick(this.#parts.filter(({ role }) => role !== 'reader'));
    if (part === undefined || part.ended) return;
    part.actor.note('is killed');
    const killed = this.#replace(part, part.start());
    this.#world.tally.kills += 1;
    await this.#cleanUp([killed]);
    await this.#settle();
  }

  /** Cuts the connection of an actor, which then opens a new one. */
  async reset(): Promise<void> {
    const actor = this.#world.random.pick(this.actors);
    if (actor === undefined) return;
    actor.note('loses its connection');
    await this.#cut([actor]);
    await this.#settle();
    this.#world.tally.resets += 1;
  }

  /** Cuts all connections. With `crash`, it kills the server. */
  async restart(crash: boolean): Promise<void> {
    this.#world.note('database', 'restarts');
    if (crash) await this.#control.crashServer();
    await this.#cut(this.actors);
    await this.#settle();
    this.#world.tally.restarts += 1;
  }

  /** Kills all processes for good. */
  async end(): Promise<void> {
    for (const part of this.#parts) part.ended = true;
    await this.#cleanUp(this.#parts.map((part) => this.#replace(part, part)));
  }

  /** Replaces the process of a part. Later steps of the old process are ignored. */
  #replace(part: Part, { actor, steps }: Pick<Part, 'actor' | 'steps'>): Killed {
    const killed = { session: part.actor.session, waiting: part.waiting, going: part.going };
    Object.assign(part, { actor, steps, waiting: false, life: part.life + 1 });
    return killed;
  }

  /**
   * Does what the database does after processes died: cancels their statements, all at once, and rolls their
   * transactions back.
   */
  async #cleanUp(killed: readonly Killed[]): Promise<void> {
    const pids = killed.filter(({ waiting }) => waiting).map(({ session }) => session.pid);
    if (pids.length > 0) {
      await this.#control.query('select pg_cancel_backend(p) from unnest($1::int[]) p', [pids]);
    }
    for (const { going } of killed) await going;
    for (const { session } of killed) await session.release();
  }

  #endStep(part: Part, ended: boolean): void {
    part.waiting = false;
    part.ended ||= ended;
  }

  /** After an error or the last retry, the actor has ended. A new one with the same role starts. */
  async #restartAfterError(part: Part, error: unknown): Promise<void> {
    part.waiting = false;
    const { actor } = part;
    if (error instanceof GaveUp) actor.note(`gives up: ${error.message}`);
    else this.#world.fail(actor.name, error);
    const { session } = this.#replace(part, part.start());
    await session.release();
  }

  async #cut(actors: readonly Actor[]): Promise<void> {
    const pids = actors.map(({ session }) => session.pid).filter((pid) => pid > 0);
    await this.#control.query('select pg_terminate_backend(p) from unnest($1::int[]) p', [pids]);
    for (;;) {
      const left = await this.#control.query(
        'select 1 from pg_stat_activity where pid = any ($1::int[])',
        [pids],
      );
      if (left.length === 0) break;
    }
    for (const { session } of actors) session.close();
  }

  async #settle(): Promise<void> {
    for (const part of this.#parts) if (part.waiting) await this.#untilIdle(part);
  }

  /** Resolves when the step has ended, or when its statement waits for a lock. */
  async #untilIdle(part: Part, fresh = false): Promise<void> {
    const { actor, life } = part;
    if (fresh) await Promise.race([part.going, soon()]);
    while (part.waiting && part.life === life) {
      const rows = await this.#control.query<{ blocked: boolean }>(
        'select cardinality(pg_blocking_pids($1)) > 0 as blocked',
        [actor.session.pid],
      );
      if (!part.waiting) return;
      if (rows[0]?.blocked === true) {
        if (fresh) this.#world.tally.waits += 1;
        return;
      }
    }
  }

  /** All actors wait for each other. Give Postgres the time to notice the deadlock and to cancel one of them. */
  async #waitForDeadlockCheck(): Promise<void> {
    await soon();
    await this.#settle();
  }
}

function soon(): Promise<void> {
  return new Promise((resolve) => {
    setTimeout(resolve, LOOK_AFTER_MS);
  });
}
