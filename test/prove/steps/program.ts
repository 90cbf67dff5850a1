/** A random handler: a tree whose leaves are steps and waits. It tells its `Witness` all that it does and sees. */
import {
  defineJob,
  PermanentError,
  TransientError,
  unchecked,
} from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import type pg from 'pg';
import type { Timer } from '../../../shared/lib/ports.ts';

const STEPS = ['step', 'step', 'retried', 'backoff', 'timeout', 'final', 'transaction'] as const;
const WAITS = ['sleep', 'sleep', 'signal', 'signal', 'question', 'child'] as const;
const GROUPS = [
  'sequence',
  'sequence',
  'all',
  'allSettled',
  'race',
  'race',
  'any',
  'loop',
] as const;
const ROUNDS = 2;

/** Returns one of the values, by the seed. */
export type Draw = <const Value>(...values: readonly Value[]) => Value;

export interface Program {
  readonly kind: (typeof STEPS | typeof WAITS | typeof GROUPS)[number];
  readonly name: string;
  readonly parts: readonly Program[];
  /** The time of a sleep, a backoff or a time-out. */
  readonly ms: number;
  /** Whether it begins with a read outside of steps. Only a leaf does, so no read decides a race. */
  readonly reads: boolean;
  /** Whether it streams before its work and after it. */
  readonly streams: boolean;
}

/** What the attempts of one job have in common. Names are full names, with their rounds. */
export interface Witness {
  readonly faults: string[];
  /** The first outcome that any attempt has seen for a part. */
  readonly outcomes: Map<string, string>;
  /** The steps that had an outcome in the database when an attempt began. */
  readonly finished: Set<string>;
  readonly runs: Map<string, number>;
  /** The words that the job's stream must have in the end. */
  readonly words: Set<string>;
  log(line: string): void;
}

/** What the handler has in one attempt. */
export interface Scene {
  readonly witness: Witness;
  readonly draw: Draw;
  readonly timer: Timer;
  readonly pool: pg.Pool;
  /** The steps and waits that the handler has called, and still needs. */
  readonly pending: Set<string>;
  /** Asks the world for a signal, an answer or the end of a child. */
  request(kind: 'signal' | 'question' | 'child', name: string): void;
}

/** The handler, or a round of a loop. */
interface Scope extends Scene {
  readonly ctx: JobContext;
  readonly prefix: string;
  readonly words: string[];
  isOver(): boolean;
}

/** The world ends it, by SQL. */
export const child = defineJob({
  type: 'child',
  schema: unchecked<{ step: string }>(),
  run: () => '',
});

export function drawProgram(draw: Draw): Program {
  const mayRead = draw(true, false);
  let count = 0;
  const drawPart = (depth: number): Program => {
    const kind = depth > 0 ? draw(...GROUPS) : draw(...STEPS, ...WAITS);
    const length = depth === 0 ? 0 : kind === 'loop' ? 1 : draw(2, 2, 3);
    return {
      kind,
      name: `${kind}${count++}`,
      parts: Array.from({ length }, () => drawPart(draw(0, depth - 1))),
      ms: draw(20, 700, 3000, 20_000),
      reads: mayRead && depth === 0 && draw(true, false, false),
      streams: draw(true, false),
    };
  };
  return drawPart(draw(2, 3, 3));
}

export function hasReads({ reads, parts }: Program): boolean {
  return reads || parts.some(hasReads);
}

export function describeProgram({ name, parts, ms, reads, streams }: Program): string {
  const inside = parts.length > 0 ? parts.map(describeProgram).join(', ') : ms;
  return `${reads ? 'read ' : ''}${streams ? 'stream ' : ''}${name}(${inside})`;
}

/** Returns the words that it has streamed outside of loops. */
export async function runProgram(
  program: Program,
  scene: Scene,
  ctx: JobContext,
): Promise<string[]> {
  const words: string[] = [];
  await run(program, { ...scene, ctx, prefix: '', words, isOver: () => false }).catch(
    () => undefined,
  );
  return [...words];
}

async function run(part: Program, scope: Scope): Promise<unknown> {
  const { witness, pending, ctx } = scope;
  const name = scope.prefix + part.name;
  const stream = (word: string): void => {
    if (!part.streams) return;
    witness.log(`streams ${word}`);
    scope.words.push(word);
    ctx.stream(`${word} `);
  };
  const see = (outcome: string): void => {
    const first = witness.outcomes.get(name) ?? outcome;
    if (first !== outcome)
      witness.faults.push(`another outcome: ${name} had ${first}, and now ${outcome}`);
    witness.outcomes.set(name, first);
    witness.log(`sees ${name}: ${outcome}`);
    pending.delete(name);
    stream(`${name}>`);
  };
  if (part.reads) await scope.timer.sleep(scope.draw(1, 10, 60));
  stream(`<${name}`);
  const isLeaf = part.parts.length === 0;
  if (isLeaf && !scope.isOver()) pending.add(name);
  try {
    const value = (await (isLeaf ? runLeaf : runGroup)(part, scope)) ?? name;
    see(JSON.stringify(value));
    return value;
  } catch (error) {
    if (!(error instanceof PermanentError && error.code === 'planned'))
      witness.faults.push(`unplanned error: ${name} threw ${String(error)}`);
    see(String(error));
    throw error;
  }
}

function runLeaf({ kind, name, ms }: Program, scope: Scope): Promise<unknown> {
  const { ctx, witness, draw } = scope;
  const step = scope.prefix + name;
  const limit = ms > 1000 ? {} : { timeout: `${ms} ms` as const };
  // Each run has a result of its own.
  const work = async (): Promise<string> => {
    if (witness.finished.has(step) || witness.outcomes.has(step))
      witness.faults.push(`ran again: ${step}`);
    const count = (witness.runs.get(step) ?? 0) + 1;
    witness.runs.set(step, count);
    witness.log(`runs ${step}`);
    await scope.timer.sleep(kind === 'timeout' && count === 1 ? 3000 : draw(0, 0, 10, 100, 1500));
    if (kind === 'final') throw new PermanentError('planned', `${step}#${count}`);
    if (count === 1 && (kind === 'retried' || kind === 'backoff'))
      throw new TransientError('busy', step);
    return `${step}#${count}`;
  };
  witness.log(`calls ${step}`);
  if (kind === 'signal' || kind === 'question' || kind === 'child') scope.request(kind, step);
  if (kind === 'sleep') return ctx.sleep(name, `${ms} ms`);
  if (kind === 'signal') return ctx.waitFor(name, { signals: [step], ...limit });
  if (kind === 'question') return ctx.askPerson(name, 'Well?', limit);
  if (kind === 'child') return ctx.call(name, child, { step });
  if (kind === 'backoff' || kind === 'timeout')
    return ctx.step(name, work, { backoff: `${ms} ms`, timeout: '2 s' });
  if (kind !== 'transaction') return ctx.step(name, work);
  return ctx.transaction(name, scope.pool, async (tx) => {
    const result = await work();
    await tx.query('insert into effects values ($1, $2)', [step, JSON.stringify(result)]);
    return result;
  });
}

async function runGroup(group: Program, scope: Scope): Promise<unknown> {
  const { kind, parts } = group;
  if (kind === 'loop') return await runLoop(group, scope);
  if (kind === 'sequence') {
    const values = [];
    for (const part of parts) values.push(await run(part, scope));
    return values;
  }
  const promises = parts.map((part) => run(part, scope));
  if (kind === 'all') return await Promise.all(promises);
  if (kind === 'race') return await Promise.race(promises);
  if (kind === 'any') return await Promise.any(promises).catch(() => promises[0]);
  return (await Promise.allSettled(promises)).map(({ status }) => status);
}

async function runLoop(loop: Program, scope: Scope): Promise<void> {
  const { witness, pending } = scope;
  let ofLastRound: string[] = [];
  // Once a round is on record, no attempt writes its words again.
  const keepWords = (): void => ofLastRound.forEach((word) => witness.words.add(word));
  await scope.ctx.loop(loop.name, 0, async (round, ctx) => {
    keepWords();
    const prefix = `${scope.prefix}${loop.name}/${round}/`;
    const words: string[] = [];
    let isOver = false;
    await run(loop.parts[0] as Program, {
      ...scope,
      ctx,
      prefix,
      words,
      isOver: () => isOver || scope.isOver(),
    });
    isOver = true;
    ofLastRound = [...words];
    for (const name of pending) if (name.startsWith(prefix)) pending.delete(name);
    return round + 1 < ROUNDS ? round + 1 : undefined;
  });
  keepWords();
}
