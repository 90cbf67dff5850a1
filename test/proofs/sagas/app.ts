/** The jobs of a trial. A handler runs its program, and returns the ids of the bookings that it relies on. */
import type pg from 'pg';

import { defineJob, PermanentError, unchecked } from '../../../functions/package/index.ts';
import type { JobContext, StepContext } from '../../../functions/package/index.ts';
import type { Timer } from '../../../shared/lib/ports.ts';
import type { SeededRandom } from '../../support/seeded-random.ts';
import { PLANNED } from './bank.ts';
import type { Bank, Recorder } from './bank.ts';
import type { Effect, Part } from './program.ts';

export type Deploy =
  | { readonly kind: 'bug' | 'early return' | 'added step' }
  | { readonly kind: 'rename'; readonly place: string };

/** What outlives the processes. */
export interface World extends Recorder {
  readonly bank: Bank;
  readonly random: SeededRandom;
  /** The bookings whose result a handler has got. */
  readonly receipts: Set<number>;
  /** The places whose error a handler has got, since their last request. */
  readonly failed: Set<string>;
  /** The place of the losing branch, by that of its race. */
  readonly losers: Map<string, string>;
  deploy?: Deploy | undefined;
  /** A person has corrected the careless loops. */
  keepsUndos?: true;
  /** A person has removed the reason to quit. */
  isMended?: true;
  /** How many refunds there were when the next job of the ordering key ran. */
  refundsBeforeNext?: number;
}

export interface Process {
  /** It never fires after a kill. */
  readonly timer: Timer;
  readonly createPool: (onCommit: () => void) => pg.Pool;
}

interface Payload {
  readonly parts: readonly Part[];
  /** Undefined for a spawned job, which is a saga of its own. */
  readonly place?: string;
  readonly basis: readonly number[];
}

interface Scope {
  readonly ctx: JobContext;
  readonly jobId: string;
  readonly deploy: Deploy | undefined;
  readonly place: string;
  readonly basis: readonly number[];
}

export const ROOT = 'root';
export const ADDED = `${ROOT}.added`;
const ITERATIONS = 2;

export function defineApp(world: World, { timer, createPool }: Process) {
  const { bank, random } = world;
  const refund = defineJob({
    type: 'refund',
    maxAttempts: 2,
    find: ({ undoes }) => bank.find(undoes.idempotencyKey),
    run: ({ undoes }, ctx) => bank.refund(undoes.result, ctx.idempotencyKey, timer),
  });
  const blind = defineJob({
    type: 'blind',
    maxAttempts: 2,
  })
    .undoes<number>()
    .implement(({ undoes }, ctx) => bank.refund(undoes.result, ctx.idempotencyKey, timer));
  const saga = defineJob({
    type: 'saga',
    schema: unchecked<Payload>(),
    maxAttempts: 2,
    run: ({ id, payload }, ctx): Promise<number[]> => runHandler(id, payload, ctx),
  });
  return { saga, refund, blind };

  async function runHandler(jobId: string, payload: Payload, ctx: JobContext): Promise<number[]> {
    const { parts, basis, place = jobId.slice(-6) } = payload;
    if (parts.length === 0) {
      world.refundsBeforeNext ??= bank.refunds;
      return [];
    }
    // Behind a pivot, a step holds no undo, so its rename repeats it as in any workflow.
    const deploy = world.deploy?.kind === 'rename' && bank.hasSeenPivot ? undefined : world.deploy;
    const scope = { ctx, jobId, deploy, place, basis };
    if (deploy?.kind === 'bug') throw new TypeError(`A ${PLANNED} bug in ${jobId}.`);
    if (deploy?.kind === 'early return') return [];
    const added =
      deploy?.kind === 'added step' && place === ROOT
        ? await runEffect({ kind: 'book', how: 'find', attempts: 2 }, { ...scope, place: ADDED })
        : [];
    return [...added, ...(await runInOrder(parts, scope))];
  }

  async function runInOrder(parts: readonly Part[], scope: Scope): Promise<number[]> {
    const ids: number[] = [];
    for (const [index, part] of parts.entries()) {
      const place = `${scope.place}.${index}${part.kind}`;
      ids.push(...(await runPart(part, { ...scope, place, basis: [...scope.basis, ...ids] })));
    }
    return ids;
  }

  async function runPart(part: Part, scope: Scope): Promise<number[]> {
    if ('how' in part) return await runEffect(part, scope);
    const { ctx, place, basis } = scope;
    const parts = 'parts' in part ? part.parts : [];
    const branch = (index: number) => () =>
      runPart(parts[index] as Part, {
        ...scope,
        place: `${place}.${index}${parts[index]?.kind ?? ''}`,
      });
    switch (part.kind) {
      case 'sleep':
        await ctx.sleep(place, random.pick(['1 s', '10 s']));
        return [];
      case 'plain':
        await ctx.step(place, () => random.chance(0.5) && quit());
        return [];
      case 'quit':
        quit();
        return [];
      case 'seq':
        return await runInOrder(parts, scope);
      case 'all':
        return (await Promise.all([branch(0)(), branch(1)()])).flat();
      case 'race': {
        const { winner, value } = await ctx.race(place, { a: branch(0), b: branch(1) });
        world.losers.set(place, `${place}.${winner === 'a' ? 1 : 0}`);
        return value;
      }
      case 'fallback':
        return await branch(0)().catch(branch(1));
      case 'call':
        return await ctx.call(place, saga, { parts, place, basis });
      case 'spawn':
        await ctx.spawn(place, [saga.job({ parts, basis: [] })]);
        return [];
      case 'months':
      case 'legs':
      case 'careless':
        return await runLoop(part.kind, parts, scope);
    }
  }

  function quit(): void {
    if (!world.isMended) throw new PermanentError(`A ${PLANNED} end.`);
  }

  async function runLoop(kind: string, parts: readonly Part[], scope: Scope): Promise<number[]> {
    const keepUndos = kind === 'legs' || (kind === 'careless' && world.keepsUndos === true);
    return await scope.ctx.loop(
      scope.place,
      { at: 0, ids: [] as number[] },
      async ({ at, ids: before }, ctx) => {
        if (at > 0 && !keepUndos && !bank.hasSeenPivot)
          world.fault(`undos held: ${scope.place} goes on`);
        const [place, basis] = [`${scope.place}.${at}`, [...scope.basis, ...before]];
        const ids = [...before, ...(await runInOrder(parts, { ...scope, ctx, place, basis }))];
        return at + 1 < ITERATIONS ? { at: at + 1, ids } : ctx.end(ids);
      },
      { keepUndos },
    );
  }

  async function runEffect(effect: Effect, scope: Scope): Promise<number[]> {
    const id = await callStep(effect, scope).catch((error: unknown) => {
      world.failed.add(scope.place);
      throw error;
    });
    world.receipts.add(id);
    return [id];
  }

  async function callStep({ kind, how, attempts }: Effect, scope: Scope): Promise<number> {
    const { ctx, jobId, deploy, place, basis } = scope;
    const name = deploy?.kind === 'rename' && deploy.place === place ? `${place}-renamed` : place;
    const order = { jobId, place, basis, isPivot: kind === 'pivot' };
    const undo = how === 'find' || how === 'check' ? refund.job() : blind.job();
    const options = {
      maxAttempts: attempts,
      ...(order.isPivot ? { pivot: true as const } : { undo }),
    };
    if (how === 'transaction') {
      // No key protects a row, so each commit is a booking.
      const id = bank.reserveId();
      const pool = createPool(() => bank.land({ ...order, key: `row ${id}` }, id));
      const write = async (): Promise<number> => {
        world.failed.delete(place);
        if (random.chance(bank.trouble / 2)) throw new Error(`A ${PLANNED} rollback.`);
        return id;
      };
      return await ctx.transaction(name, pool, write, options);
    }
    const send = ({ idempotencyKey: key }: StepContext): Promise<number> => {
      world.failed.delete(place);
      return bank.book({ ...order, key }, timer);
    };
    const find = (step: StepContext) => bank.find(step.idempotencyKey);
    if (order.isPivot)
      return await ctx.step(name, send, { ...options, check: how === 'blind' ? 'person' : find });
    return await ctx.step(name, send, {
      ...options,
      ...(how === 'check' && { check: 'find' as const }),
    });
  }
}
