/** Runs the middleware's `mapError` hooks. This file is loaded on the first error, and only if the app has such a hook. */
import type { Middleware } from '../handlers/context.ts';
import { JobStopped } from '../jobs/errors.ts';
import { ERROR_KIND, errorFields, isKind } from '../lib/errors.ts';
import type { Logger } from '../lib/ports.ts';
import { StepNotDone } from '../steps/errors.ts';

/**
 * Returns the error to record. Hooks run from innermost to outermost, as errors propagate, and the first hook to return a new
 * error wins.
 */
export async function mapError(
  chain: readonly Middleware[],
  thrown: unknown,
  where: Parameters<NonNullable<Middleware['mapError']>>[1],
  log: Logger,
): Promise<unknown> {
  if (isKind(thrown, StepNotDone))
    return new StepNotDone((await mapError(chain, thrown.failure, where, log)) as Error);
  // Don't map Leasehold's own errors, because they are already classified. This includes a step's stored error that the handler
  // rethrows.
  if (ERROR_KIND in Object(thrown) || thrown instanceof JobStopped) return thrown;
  for (const middleware of chain.toReversed()) {
    try {
      const mapped = await middleware.mapError?.(thrown, where);
      if (mapped instanceof Error && mapped !== thrown) return mapped;
    } catch (error) {
      // If a hook throws something like `new RetryAfter(…)`, it clearly meant to return it. Any other error is a bug in the hook,
      // and must not hide the original error.
      const kind: unknown = Reflect.get(Object(error) as object, ERROR_KIND);
      if (kind === 'classed' || kind === 'snooze' || kind === 'escalate') return error;
      if (error !== thrown) log.warn('middleware_failed', errorFields(error));
    }
  }
  return thrown;
}
