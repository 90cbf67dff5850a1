import type { Sql } from '../../../../shared/lib/ports.ts';
import type { SeededRandom } from '../../../support/seeded-random.ts';
import { isRetryable } from './session.ts';
import type { Session } from './session.ts';
import type { World } from './world.ts';

/** The steps of an actor. At each `yield`, another actor may run first. */
export type Steps<Result = void> = AsyncGenerator<void, Result>;

/** The caller stops after the last retry. It does not know whether the call was carried out. */
export class GaveUp extends Error {}

/** The caller rolls its transaction back. */
export class RolledBack extends Error {}

const TRIES = 6;

/** A process that calls the database over a network that loses and delays answers. */
export class Actor {
  readonly name: string;
  readonly world: World;
  readonly random: SeededRandom;
  readonly session: Session;
  /** Error of the clock on its machine, in milliseconds. */
  clockError = 0;

  constructor(name: string, world: World, session: Session, random: SeededRandom) {
    this.name = name;
    this.world = world;
    this.session = session;
    this.random = random;
  }

  /** The time by the clock of its own machine. */
  get localNow(): number {
    return this.world.now + this.clockError;
  }

  note(what: string): void {
    this.world.note(this.name, what);
  }

  uuid(): string {
    return this.world.uuid(this.random);
  }

  /** Lets other actors run for some steps. */
  async *pause(steps: number): Steps {
    for (let i = 0; i < steps; i += 1) yield;
  }

  /**
   * Makes one call in its own transaction, and retries it as the driver does: the same call with the same ids. The
   * request or the answer may get lost. Other actors may run between the statement and its commit.
   *
   * @param options.held minimum number of steps before the commit
   * @param options.reportsOn the jobs that the call reports on; the world then records how long the report waited for
   *   their rows
   * @throws {GaveUp} after the last attempt; the outcome is unknown
   */
  async *ask<Answer>(
    what: string,
    call: (sql: Sql) => Promise<Answer>,
    {
      held = 0,
      reportsOn = [],
    }: { readonly held?: number; readonly reportsOn?: readonly string[] } = {},
  ): Steps<Answer> {
    const { world, random, session } = this;
    const { weather, tally } = world;
    for (let tries = 0; tries < TRIES; tries += 1) {
      yield;
      if (random.chance(weather.lostBefore)) {
        tally.lostAnswers += 1;
        this.note(`${what}: the request is lost`);
        yield* this.pause(random.below(6));
        continue;
      }
      const lost = random.chance(weather.lostAfter);
      const slow = random.chance(weather.slow);
      let answer: Answer;
      try {
        await session.begin();
        const sentAt = world.now;
        answer = await call(session.sql);
        for (const jobId of reportsOn) world.waited(jobId, world.now - sentAt);
        yield* this.pause(held);
        while (random.chance(weather.heldCommits)) yield;
        await session.commit();
      } catch (error) {
        await session.rollback();
        if (!isRetryable(error)) throw error;
        if (weather.hasSteps && error instanceof Error && error.message.includes('deadlock'))
          world.fail(this.name, `${what}: deadlock`);
        tally.retries += 1;
        this.note(`${what}: ${error instanceof Error ? error.message : 'failed'}; again`);
        continue;
      }
      if (slow) yield* this.pause(random.between(3, 25));
      if (lost) {
        tally.lostAnswers += 1;
        this.note(`${what}: the answer is lost: ${JSON.stringify(answer)}`);
        yield* this.pause(random.below(6));
        continue;
      }
      this.note(`${what}: ${JSON.stringify(answer)}`);
      return answer;
    }
    throw new GaveUp(what);
  }
}
