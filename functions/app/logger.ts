import { defined } from '../../shared/lib/collections.ts';
import type { LogFields, Logger } from '../../shared/lib/ports.ts';
import { webClock } from '../../shared/lib/web-ports.ts';

type LogLevel = 'info' | 'warn' | 'error';

/** Creates a logger that writes one JSON line per event, which services such as Workers Logs and CloudWatch parse into fields. */
export function createJsonLogger(print = toConsole): Logger {
  const write = (level: LogLevel) => (event: string, fields?: LogFields) => {
    const time = new Date(webClock.now()).toISOString();
    print(level, JSON.stringify({ time, level, event, ...fields }));
  };
  return { info: write('info'), warn: write('warn'), error: write('error') };
}

/**
 * Creates the human-readable logger for `leasehold dev`. It prints the event and its fields on one line, and any `advice` on the
 * next.
 */
export function createTerminalLogger(): Logger {
  const write =
    (level: LogLevel) =>
    (event: string, { advice, ...fields }: LogFields = {}): void => {
      const pairs = Object.entries(defined(fields)).map(
        ([name, value]) => ` ${name}=${JSON.stringify(value)}`,
      );
      const below = typeof advice === 'string' ? `\n  ${advice}` : '';
      toConsole(level, `leasehold ${level}: ${event}${pairs.join('')}${below}`);
    };
  return { info: write('info'), warn: write('warn'), error: write('error') };
}

/** The only place that writes to the platform's console. */
function toConsole(level: LogLevel, line: string): void {
  console[level](line);
}
