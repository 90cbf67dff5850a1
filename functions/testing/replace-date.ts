/** Replaces the global `Date` with a version that gets the time from `now`. Returns a function that restores the original. */
export function replaceDate(now: () => number): () => void {
  const real = Date;
  const shifted = new Proxy(real, {
    construct: (_, args, target) =>
      Reflect.construct(real, args.length === 0 ? [now()] : args, target) as Date,
    get: (_, name) => (name === 'now' ? now : (Reflect.get(real, name) as unknown)),
  });
  globalThis.Date = shifted;
  return () => {
    if (globalThis.Date === shifted) globalThis.Date = real;
  };
}
