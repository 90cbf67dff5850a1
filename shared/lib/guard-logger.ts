import type { LogFields, Logger } from './ports.ts';

/**
 * Returns the logger of the app, or ours if it has none. If the app's logger throws, the line goes to ours: a broken logger must not
 * change how a job ends, nor make `enqueue` fail after its commit.
 */
export function guardLogger(log: Logger | undefined, ours?: Logger): Required<Logger> {
  const write =
    (level: keyof Logger) =>
    (event: string, fields?: LogFields): void => {
      try {
        if (log) return log[level]?.(...(toArguments(log, event, fields) as [string]));
      } catch {
        // Ours gets the line.
      }
      ours?.[level]?.(event, fields);
    };
  return { debug: write('debug'), info: write('info'), warn: write('warn'), error: write('error') };
}

/** Libraries differ in where they expect the fields, and drop those that stand elsewhere. */
function toArguments(log: object, message: string, fields: LogFields | undefined): unknown[] {
  if (fields === undefined) return [message];
  // winston and the console would take a "%d" in the message for a placeholder, and the fields for its value.
  if ('transports' in log && message.includes('%')) return [{ ...fields, message }];
  if ('timeLog' in log) return [message.replaceAll('%', '%%'), fields];
  const isPinoOrBunyan = 'levels' in log && 'child' in log && !('transports' in log);
  return isPinoOrBunyan ? [fields, message] : [message, fields];
}
