import { defined } from '../shared/lib/collections.ts';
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

/** Writes text for the terminal under `leasehold dev`: the event with its fields, and below them its `advice`, if it has any. */
export function createTerminalLogger(print: PrintLine = toConsole): Logger {
  const write =
    (level: LogLevel) =>
    (event: string, { advice, ...fields }: LogFields = {}): void => {
      const pairs = Object.entries(defined(fields)).map(
        ([name, value]) => ` ${name}=${JSON.stringify(value)}`,
      );
      const below = typeof advice === 'string' ? `\n  ${advice}` : '';
      print(level, `leasehold ${level}: ${event}${pairs.join('')}${below}`);
    };
  return { info: write('info'), warn: write('warn'), error: write('error') };
}

/** The only place that writes to the platform's console. */
function toConsole(level: LogLevel, line: string): void {
  console[level](line);
}
