import type { LogFields, Logger } from './ports.ts';

/**
 * Returns the logger of the app, or ours if it has none. If the app's logger fails, the line goes to ours: a broken logger must not
 * change how a job ends, nor make `enqueue` fail after its commit.
 */
export function guardLogger(log: Logger | undefined, ours?: Logger): Required<Logger> {
  const write =
    (level: keyof Logger) =>
    (event: string, fields?: LogFields): void => {
      const writeOurs = () => ours?.[level]?.(event, fields);
      if (!log) return writeOurs();
      callUnawaited(
        () => log[level]?.(...(toArguments(log, event, fields) as [string])),
        writeOurs,
      );
    };
  return { debug: write('debug'), info: write('info'), warn: write('warn'), error: write('error') };
}

/** Calls a function of the app that we don't wait for. It may be async, and an unhandled rejection would end the process. */
export function callUnawaited(call: () => unknown, onError: (error: unknown) => void): void {
  try {
    Promise.resolve(call()).catch(onError);
  } catch (error) {
    onError(error);
  }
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
