/** Makes properties that can be undefined optional instead, to satisfy `exactOptionalPropertyTypes`. */
export type Defined<Shape> = {
  [Key in keyof Shape as undefined extends Shape[Key] ? never : Key]: Shape[Key];
} & {
  [Key in keyof Shape as undefined extends Shape[Key] ? Key : never]?: Exclude<
    Shape[Key],
    undefined
  >;
};

/**
 * Copies an object without the keys whose value is undefined.
 *
 * @example defined({ queue: 'a', limit: undefined }) // { queue: 'a' }
 */
export function defined<Shape extends object>(shape: Shape): Defined<Shape> {
  return Object.fromEntries(
    Object.entries(shape).filter(([, value]) => value !== undefined),
  ) as Defined<Shape>;
}

/**
 * Groups items by a key, in the order in which the keys first appear. Like `Map.groupBy`, which Node 20 lacks.
 *
 * @example groupBy([1, 2, 3], (n) => n % 2) // Map { 1 => [1, 3], 0 => [2] }
 */
export function groupBy<Item, Key>(
  items: Iterable<Item>,
  getKey: (item: Item) => Key,
): Map<Key, Item[]> {
  const groups = new Map<Key, Item[]>();
  for (const item of items) {
    const key = getKey(item);
    const group = groups.get(key);
    if (group === undefined) groups.set(key, [item]);
    else group.push(item);
  }
  return groups;
}

/** A queue and its weight, 1 to 100, relative to the other queues. */
interface Weighted {
  readonly name: string;
  readonly weight: number;
}

/**
 * Returns the order in which a claim should try the queues. The order is random, but queues with higher weights are more likely
 * to come first. Over many claims, each queue gets its share even if another queue has far more jobs. No state is kept between
 * claims.
 *
 * Each queue draws a random number u, and the queues are sorted by -ln(u)/weight in ascending order. This is equivalent to
 * weighted sampling without replacement (Efraimidis and Spirakis 2006).
 *
 * @param random returns a number in [0, 1); called once per queue
 * @example weightedOrder([{ name: 'a', weight: 3 }, { name: 'b', weight: 1 }], random.next) // mostly ['a', 'b']
 */
export function weightedOrder(queues: readonly Weighted[], random: () => number): string[] {
  return queues
    .map(({ name, weight }) => ({ name, rank: -Math.log(1 - random()) / weight }))
    .toSorted((left, right) => left.rank - right.rank)
    .map(({ name }) => name);
}
