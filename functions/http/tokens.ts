/** The tokens of `npx leasehold token` and `leasehold dev`. Tokens of other issuers go to the app's `access`. */
import * as z from 'zod';

import type { Config } from '../../shared/lib/config.ts';
import { queueName } from '../../shared/lib/fields.ts';
import type { JsonObject } from '../../shared/lib/json.ts';
import { AUDIENCE, isSameSecret, verifyJwt } from '../../shared/lib/jwt.ts';
import {
  MAX_OWNER_CHARS,
  MAX_SESSION_SECONDS,
  MAX_TOKEN_CHARS,
  MAX_TOKEN_QUEUES,
} from '../../shared/lib/limits.ts';
import { isValidName, needsQueues, SCOPES } from '../../shared/lib/names.ts';
import type { Clock } from '../../shared/lib/ports.ts';

/** The content of a token, after its signature and times were checked. */
export interface VerifiedToken {
  /** The caller's name in the log. */
  readonly subject: string;
  readonly scopes: readonly string[];
  /** The only queues that the token may use. Undefined: all. */
  readonly queues: ReadonlySet<string> | undefined;
  readonly expiresAtMs: number;
}

type TokenOutcome =
  | { readonly ok: true; readonly token: VerifiedToken }
  /** The reason, in a sentence for the caller. */
  | { readonly ok: false; readonly message: string };

interface TokenDeps {
  readonly config: Pick<Config, 'authSecret'>;
  readonly clock: Clock;
  readonly devToken?: string;
}

const CLOCK_TOLERANCE_SECONDS = 5;
/** The latest time that a `Date` can hold. */
const LAST_INSTANT_MS = 8.64e15;
const INVALID =
  'The token is not valid. It must be signed with a key of this deployment and have sub, scope and exp.';

/** Accepted tokens, for each set of settings. Callers send the same token with every request. */
const CACHES = new WeakMap<TokenDeps['config'], Map<string, VerifiedToken>>();
export const MAX_CACHED_TOKENS = 100;

const queuesClaim = z.array(queueName).max(MAX_TOKEN_QUEUES).optional();

/** Checks a JWT that was signed with the deployment's secret. */
export async function verifyToken(token: string, deps: TokenDeps): Promise<TokenOutcome> {
  const { config, clock } = deps;
  if (isDevToken(token, deps)) {
    const expiresAtMs = clock.now() + MAX_SESSION_SECONDS * 1000;
    return {
      ok: true,
      token: { subject: 'developer', scopes: SCOPES, queues: undefined, expiresAtMs },
    };
  }
  const cache = CACHES.get(config) ?? new Map<string, VerifiedToken>();
  const cached = cache.get(token);
  if (cached !== undefined && clock.now() < cached.expiresAtMs) return { ok: true, token: cached };

  if (token.length > MAX_TOKEN_CHARS) return reject(`The token is over ${MAX_TOKEN_CHARS} bytes.`);
  const claims = config.authSecret && (await verifyJwt(token, config.authSecret.reveal()));
  if (claims === undefined) return reject(INVALID);
  const outcome = checkClaims(claims, Math.floor(clock.now() / 1000));
  if (outcome.ok) {
    if (cache.size >= MAX_CACHED_TOKENS) cache.clear();
    CACHES.set(config, cache.set(token, outcome.token));
  }
  return outcome;
}

/** Compares with the token of `leasehold dev`, in constant time. */
export function isDevToken(token: string, { devToken }: Pick<TokenDeps, 'devToken'>): boolean {
  return devToken !== undefined && isSameSecret(token, devToken);
}

function checkClaims(claims: JsonObject, nowSeconds: number): TokenOutcome {
  const { aud, sub, scope, exp, nbf = 0 } = claims;
  if (![aud].flat().includes(AUDIENCE))
    return reject(`The token must have the audience (aud) "${AUDIENCE}".`);
  if (typeof exp !== 'number' || typeof nbf !== 'number') return reject(INVALID);
  if (exp <= nowSeconds - CLOCK_TOLERANCE_SECONDS) return reject('The token has expired.');
  if (nbf > nowSeconds + CLOCK_TOLERANCE_SECONDS)
    return reject('The token is not valid yet (nbf).');
  if (typeof sub !== 'string' || !isValidName(sub, MAX_OWNER_CHARS)) {
    return reject('The token has no usable subject (sub).');
  }
  // An unreadable list must not mean "all queues".
  const queues = queuesClaim.safeParse(claims['queues'] === 'all' ? undefined : claims['queues']);
  if (!queues.success) {
    return reject(
      `The claim "queues" must be "all", or a list of at most ${MAX_TOKEN_QUEUES} queue names.`,
    );
  }
  const scopes = typeof scope === 'string' ? scope.split(' ') : [];
  if (claims['queues'] === undefined && needsQueues(scopes)) {
    return reject(
      'A token with "enqueue" or "work" needs the claim "queues": a list, or "all". Create one with --queue or --all-queues.',
    );
  }
  return {
    ok: true,
    token: {
      subject: sub,
      scopes,
      queues: queues.data === undefined ? undefined : new Set(queues.data),
      expiresAtMs: Math.min(exp * 1000, LAST_INSTANT_MS),
    },
  };
}

function reject(message: string): TokenOutcome {
  return { ok: false, message };
}
