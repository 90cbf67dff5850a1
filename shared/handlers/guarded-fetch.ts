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
 * Like the global `fetch`, but safe for untrusted URLs: it blocks requests to private networks and doesn't follow redirects.
 *
 * @param policy which URLs to allow. It is separate from `init`, so that request options taken from a payload can't loosen it
 * @throws {PermanentError} `target_rejected` if the URL isn't allowed, in which case no request is sent
 * @throws {Escalate} if the host isn't listed and the runtime can't guard the request: a Worker
 *   without the flag `global_fetch_strictly_public`, Deno before 2.7.14 or Bun before 1.3.14
 */
export type GuardedFetch = (
  url: string | URL,
  init?: GuardedInit,
  policy?: TargetPolicy,
) => Promise<Response>;

/**
 * Creates a `fetch` that validates each URL. If the runtime can resolve host names, it also validates the resolved addresses and
 * pins the connection to one of them.
 */
export function guardedFetch(outbound: Outbound): GuardedFetch {
  return async (url, init, policy = {}) => {
    const target = checkTarget(String(url), policy);
    if (!target.ok) throw rejectTarget(target.problem);
    if (!target.listed) outbound.checkUnlisted?.(target.url);
    const request = new Request(target.url, { ...init, redirect: 'manual' });
    if (target.listed || outbound.lookup === undefined) return await outbound.fetch(request);
    const addresses = await outbound.lookup(target.url.hostname);
    // The caller may have aborted the request during the DNS lookup.
    request.signal.throwIfAborted();
    const problem = targetAddressesProblem(addresses);
    if (problem !== undefined) throw rejectTarget(problem);
    return await outbound.fetch(request, { addresses });
  };
}

export function rejectTarget(problem: string): PermanentError {
  return new PermanentError(`The URL ${problem}.`, { code: 'target_rejected' });
}
