import type { Logger } from './ports.ts';

type Line = Parameters<Logger['info']>;

/**
 * Returns the logger of the app, or ours if it has none. If the app's logger throws, the line goes to ours: a broken logger must not
 * change how a job ends, nor make `enqueue` fail after its commit.
 */
export function guardLogger(log: Logger | undefined, ours: Logger): Logger {
  if (log === undefined) return ours;
  const write =
    (level: keyof Logger) =>
    (...line: Line): void => {
      try {
        log[level](...line);
      } catch {
        ours[level](...line);
      }
    };
  return { info: write('info'), warn: write('warn'), error: write('error') };
}
