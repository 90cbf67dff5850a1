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
