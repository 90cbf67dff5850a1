/** The `mapError` hooks of middleware. They load with the first error of an app that has one. */
import type { Middleware } from '../handlers/context.ts';
import { JobStopped } from '../jobs/errors.ts';
import { ERROR_KIND, errorFields, isKind } from '../lib/errors.ts';
import type { Logger } from '../lib/ports.ts';
import { StepNotDone } from '../steps/errors.ts';

/** Returns the error to record. An error travels outwards, so the innermost hook that returns one decides. */
export async function mapError(
  chain: readonly Middleware[],
  thrown: unknown,
  where: Parameters<NonNullable<Middleware['mapError']>>[1],
  log: Logger,
): Promise<unknown> {
  if (isKind(thrown, StepNotDone))
    return new StepNotDone((await mapError(chain, thrown.failure, where, log)) as Error);
  // Our own errors have their class already. That includes the stored error of a step, which the handler passes on.
  if (ERROR_KIND in Object(thrown) || thrown instanceof JobStopped) return thrown;
  for (const middleware of chain.toReversed()) {
    try {
      const mapped = await middleware.mapError?.(thrown, where);
      if (mapped instanceof Error && mapped !== thrown) return mapped;
    } catch (error) {
      // A hook that throws `new RetryAfter(…)` clearly means that as its result. Any other error is a bug in the hook, and
      // must not hide the original error.
      const kind: unknown = Reflect.get(Object(error) as object, ERROR_KIND);
      if (kind === 'classed' || kind === 'snooze' || kind === 'escalate') return error;
      if (error !== thrown) log.warn('middleware_failed', errorFields(error));
    }
  }
  return thrown;
}
