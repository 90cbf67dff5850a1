import { PermanentError } from '../jobs/errors.ts';
import type { Outbound } from '../lib/ports.ts';
import { checkPushTarget, targetAddressesProblem } from '../lib/targets.ts';
import type { PushTargetCheck, PushTargetPolicy } from '../lib/targets.ts';

export interface GuardedInit {
  readonly method?: string;
  readonly headers?: NonNullable<RequestInit['headers']>;
  readonly body?: NonNullable<RequestInit['body']>;
  readonly signal?: AbortSignal;
  /** Allow only the hosts in `LEASEHOLD_FETCH_ALLOWED_HOSTS`. If that variable is not set, allow none. */
  readonly listedOnly?: boolean;
}

/**
 * Like the global `fetch`, but safe for URLs from outside: it never reaches private networks and follows no redirects.
 *
 * @throws {TargetRejected} when the URL is not allowed; then no request was sent
 */
export type GuardedFetch = (url: string | URL, init?: GuardedInit) => Promise<Response>;

/** The deployment does not allow requests to this URL, so a retry cannot help. */
export class TargetRejected extends PermanentError {
  /** Completes a sentence that begins with "The URL". It does not contain the URL. */
  readonly problem: string;

  constructor(problem: string) {
    super('target_rejected', `The URL ${problem}.`);
    this.problem = problem;
  }
}

/**
 * Creates a `GuardedFetch` for the allowed hosts.
 *
 * @example const fetch = guardedFetch(outbound, config.fetchTargets);
 */
export function guardedFetch(outbound: Outbound, targets: PushTargetPolicy): GuardedFetch {
  return async (url, { listedOnly = false, ...init } = {}) => {
    const { allowedHosts = [] } = targets;
    const target = checkPushTarget(
      String(url),
      listedOnly ? { ...targets, allowedHosts } : targets,
    );
    if (!target.ok) throw new TargetRejected(target.problem);
    const request = new Request(target.url, { ...init, redirect: 'manual' });
    return await fetchTarget(outbound, target, request);
  };
}

/**
 * Sends a request to a target that `checkPushTarget` allowed. If the runtime can resolve host names, this function checks
 * the addresses too and connects to one of them.
 *
 * @throws {TargetRejected} when the name resolves to a private address
 */
export async function fetchTarget(
  outbound: Outbound,
  { url, listed }: Extract<PushTargetCheck, { ok: true }>,
  request: Request,
): Promise<Response> {
  if (listed || outbound.lookup === undefined) return await outbound.fetch(request);
  const addresses = await outbound.lookup(url.hostname);
  // The caller may have cancelled the request during the look-up.
  request.signal.throwIfAborted();
  const problem = targetAddressesProblem(addresses);
  if (problem !== undefined) throw new TargetRejected(problem);
  return await outbound.fetch(request, { addresses });
}
