import { PermanentError } from '../jobs/errors.ts';
import type { Outbound } from '../lib/ports.ts';
import { checkTarget, targetAddressesProblem } from '../lib/targets.ts';
import type { TargetPolicy } from '../lib/targets.ts';

export interface GuardedInit {
  readonly method?: string;
  readonly headers?: NonNullable<RequestInit['headers']>;
  readonly body?: NonNullable<RequestInit['body']>;
  readonly signal?: AbortSignal;
}

/**
 * Like the global `fetch`, but safe for untrusted URLs: it never reaches private networks and follows no redirects.
 *
 * @param policy is separate from `init`, so that request options taken from a payload can't loosen it
 * @throws {PermanentError} `target_rejected` when the URL is not allowed; then no request was sent
 */
export type GuardedFetch = (
  url: string | URL,
  init?: GuardedInit,
  policy?: TargetPolicy,
) => Promise<Response>;

/** If the runtime can resolve host names, the guard checks the addresses too, and connects to one of them. */
export function guardedFetch(outbound: Outbound): GuardedFetch {
  return async (url, init, policy = {}) => {
    const target = checkTarget(String(url), policy);
    if (!target.ok) throw rejected(target.problem);
    const request = new Request(target.url, { ...init, redirect: 'manual' });
    if (target.listed || outbound.lookup === undefined) return await outbound.fetch(request);
    const addresses = await outbound.lookup(target.url.hostname);
    // The caller may have cancelled the request during the look-up.
    request.signal.throwIfAborted();
    const problem = targetAddressesProblem(addresses);
    if (problem !== undefined) throw rejected(problem);
    return await outbound.fetch(request, { addresses });
  };
}

function rejected(problem: string): PermanentError {
  return new PermanentError(`The URL ${problem}.`, { code: 'target_rejected' });
}
