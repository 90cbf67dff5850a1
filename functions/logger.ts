import type { Clock, LogFields, Logger } from '../shared/lib/ports.ts';

type LogLevel = 'info' | 'warn' | 'error';
type PrintLine = (level: LogLevel, line: string) => void;

/**
 * Writes one line of JSON per event. Log stores such as Workers Logs and CloudWatch read its fields.
 *
 * @param print writes a line; default: to the console
 */
export function createJsonLogger(clock: Clock, print: PrintLine = toConsole): Logger {
  const write = (level: LogLevel, event: string, fields: LogFields = {}): void => {
    const time = new Date(clock.now()).toISOString();
    print(level, JSON.stringify({ time, level, event, ...fields }));
  };
  return {
    info: (event, fields) => write('info', event, fields),
    warn: (event, fields) => write('warn', event, fields),
    error: (event, fields) => write('error', event, fields),
  };
}

/** The only place that writes to the platform's console. */
function toConsole(level: LogLevel, line: string): void {
  console[level](line);
}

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
