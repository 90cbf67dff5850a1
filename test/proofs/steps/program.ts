/**
 * A random handler: a tree whose leaves are steps and waits. `handler.ts` runs it.
 *
 * A step's kind says how it fails. A person's Retry mends all of them, so an error that is wrongly forgotten changes a branch.
 */
const STEPS = [
  'step',
  'step',
  'step',
  'transaction',
  /** The first run fails: with the queue's backoff, with its own, or by its `timeout`. */
  'retried',
  'backoff',
  'timeout',
  /** Each run fails: for good, until the job's attempts are used up, or until its own are. */
  'final',
  'broken',
  'limited',
  /** Each run reaches the time limit of its attempt. */
  'hang',
] as const;
const WAITS = ['sleep', 'sleep', 'signal', 'signal', 'question', 'child'] as const;
const GROUPS = [
  'sequence',
  'sequence',
  'all',
  'all',
  'allSettled',
  'race',
  'race',
  'any',
  'loop',
  /** The second part runs if the first throws. A saga then throws that error again. */
  'fallback',
  'saga',
  /** `ctx.race` of the parts. */
  'contest',
  'contest',
  /** `ctx.race` of its part and a signal. If the part wins, another wait must get that signal. */
  'relay',
] as const;

/** Returns one of the values, by the seed. */
export type Draw = <const Value>(...values: readonly Value[]) => Value;

export interface Part {
  readonly kind: (typeof STEPS | typeof WAITS | typeof GROUPS)[number];
  readonly name: string;
  readonly parts: readonly Part[];
  /** The time of a sleep, a backoff or a time-out. */
  readonly ms: number;
  /**
   * The longest time of its read outside of steps; 0: it has none. A leaf reads before its call, and a branch of a contest also
   * after its end. So no read decides a `Promise.race`, whose winner is not stored.
   */
  readonly readMs: number;
  /** Whether it streams before its work and after it. */
  readonly streams: boolean;
}

export interface Program {
  readonly root: Part;
  /** Whether the handler catches what the root throws. Otherwise the job dies, and a person retries it. */
  readonly catches: boolean;
  /** After the root, code outside of steps throws until an attempt has failed of it. With `undo`, a `catch` runs a step first. */
  readonly outage: 'none' | 'plain' | 'undo';
  /** The read before the handler returns or throws. */
  readonly readMs: number;
}

export function drawProgram(draw: Draw): Program {
  const mayRead = draw(true, false);
  // The longest is below the 3 s that code outside of steps may take.
  const drawReadMs = (): number => (mayRead ? draw(0, 0, 0, 0, 0, 0, 60, 60, 500, 2500) : 0);
  let count = 0;
  const drawPart = (depth: number): Part => {
    const kind = depth > 0 ? draw(...GROUPS) : draw(...STEPS, ...WAITS);
    const isSingle = kind === 'loop' || kind === 'relay';
    const isPair = kind === 'fallback' || kind === 'saga';
    const length = depth === 0 ? 0 : isSingle ? 1 : isPair ? 2 : draw(2, 2, 3);
    return {
      kind,
      name: `${kind}${count++}`,
      parts: Array.from({ length }, () => drawPart(draw(0, depth - 1))),
      ms: draw(20, 700, 3000, 20_000),
      readMs: depth === 0 ? drawReadMs() : 0,
      streams: draw(true, false),
    };
  };
  return {
    root: drawPart(draw(2, 3, 3)),
    catches: draw(true, false, false),
    readMs: drawReadMs(),
    outage: draw('none', 'none', 'none', 'plain', 'plain', 'undo'),
  };
}

/** The sum of its reads, without the repeats in loops. */
export function sumReadMs({ root, readMs }: Program): number {
  const sum = (part: Part): number => part.parts.reduce((ms, one) => ms + sum(one), part.readMs);
  return readMs + sum(root);
}

export function describeProgram({ root, catches, readMs, outage }: Program): string {
  return `${describePart(root)}${catches ? ' catch' : ''}${readMs > 0 ? ` read:${readMs}` : ''} outage:${outage}`;
}

function describePart({ name, parts, ms, readMs, streams }: Part): string {
  const inside = parts.length > 0 ? parts.map(describePart).join(', ') : ms;
  return `${readMs > 0 ? `read:${readMs} ` : ''}${streams ? 'stream ' : ''}${name}(${inside})`;
}
