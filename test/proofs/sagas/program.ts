/** Draws the handler of a random saga, as data. */
import type { SeededRandom } from '../../support/seeded-random.ts';

export interface Effect {
  readonly kind: 'book' | 'pivot';
  /** `blind` has no look-up, so only a person knows. `check` lets the undo's `find` check the step too. */
  readonly how: 'find' | 'check' | 'blind' | 'transaction';
  readonly attempts: number;
}

export type Part =
  | Effect
  /** `plain` is a step without an undo, which may fail. `quit` is the handler's own `PermanentError`. */
  | { readonly kind: 'sleep' | 'plain' | 'quit' }
  | {
      /** Each iteration of `months` ends with a pivot. `legs` keeps its undos, and `careless` has forgotten to say so. */
      readonly kind:
        'seq' | 'all' | 'race' | 'fallback' | 'call' | 'spawn' | 'months' | 'legs' | 'careless';
      readonly parts: readonly Part[];
    };

const LEAVES = { book: 9, sleep: 2, plain: 1 };
const GROUPS = {
  all: 3,
  race: 4,
  fallback: 2,
  call: 4,
  spawn: 0.5,
  months: 1,
  legs: 1,
  careless: 0.3,
};
const MAX_GROUPS = 4;

export function drawProgram(random: SeededRandom): Part[] {
  let groups = random.between(2, MAX_GROUPS);
  // A pivot ends most of what can go wrong before it, so half of the sagas have hardly any.
  const leaves = { ...LEAVES, pivot: random.pick([0, 4]) };
  const effect = (kind: Effect['kind']): Effect => ({
    kind,
    how: random.weighted({ find: 4, check: 2, blind: 1, transaction: 1 }),
    attempts: random.between(1, 2),
  });
  const some = (): Part[] => Array.from({ length: random.between(1, 2) }, draw);
  const seq = (): Part => ({ kind: 'seq', parts: some() });
  const handler = (): Part[] => [
    ...(random.chance(0.6) ? [effect('book')] : []),
    ...some(),
    ...(random.chance(0.5) ? [{ kind: random.pick(['quit', 'plain', 'sleep'] as const) }] : []),
  ];
  function draw(): Part {
    if (groups === 0 || random.chance(0.2)) {
      const kind = random.weighted(leaves);
      return kind === 'book' || kind === 'pivot' ? effect(kind) : { kind };
    }
    groups -= 1;
    const kind = random.weighted(GROUPS);
    if (kind === 'all' || kind === 'race') return { kind, parts: [seq(), seq()] };
    if (kind === 'call' || kind === 'spawn') return { kind, parts: handler() };
    if (kind === 'months') return { kind, parts: [draw(), effect('pivot')] };
    if (kind === 'legs') return { kind, parts: [draw()] };
    if (kind === 'careless') return { kind, parts: [effect('book')] };
    const first = random.weighted({ book: 3, pivot: 1, call: 2 });
    return {
      kind,
      parts: [first === 'call' ? { kind: first, parts: handler() } : effect(first), draw()],
    };
  }
  return [...handler(), ...(random.chance(0.15) ? [effect('pivot'), draw()] : [])];
}

/** From this seed on, the sagas take turns among shapes that chance draws too seldom. Their mishaps stay random. */
export const FIRST_RARE_SEED = 1_000_000;

export function getRareProgram(seed: number): Part[] | undefined {
  const book: Part = { kind: 'book', how: 'find', attempts: 2 };
  const pivot: Part = { ...book, kind: 'pivot' };
  const [sleep, quit] = [{ kind: 'sleep' }, { kind: 'quit' }] as const;
  const group = (kind: 'seq' | 'all' | 'race' | 'call', ...parts: Part[]): Part => ({
    kind,
    parts,
  });
  const shapes = [
    [book, group('all', group('call', sleep, sleep, pivot), group('seq', sleep, quit))],
    [group('race', group('seq', book, sleep), group('seq', book, sleep)), quit],
    [book, group('call', quit, pivot)],
    [group('all', group('call', book, sleep, sleep), group('seq', sleep, sleep))],
  ];
  return seed < FIRST_RARE_SEED ? undefined : shapes[seed % shapes.length];
}

export function describeProgram(parts: readonly Part[]): string {
  const describe = (part: Part): string => {
    if ('parts' in part) return `${part.kind}(${describeProgram(part.parts)})`;
    return 'how' in part ? `${part.kind}:${part.how}` : part.kind;
  };
  return parts.map(describe).join(' ');
}
