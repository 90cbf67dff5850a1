/**
 * Watch tokens and signal URLs. Each lets someone without an account do one thing with one job, until it expires.
 *
 * Both are signed with a key that is derived from `LEASEHOLD_AUTH_SECRET` and their purpose. So neither can pass for the
 * other, or for a bearer token. Both carry the id of their app, because a job of another app may have the same id. They are not
 * stored, so only a new secret or a new app id revokes them. The app loads this file on first use.
 */
import { getAppId } from '../database/app-id.ts';
import type { AppIdDeps } from '../database/app-id.ts';
import type { Config } from '../lib/config.ts';
import { LeaseholdError } from '../lib/errors.ts';
import { plainUrl } from '../lib/http.ts';
import { decodePart, encodePart, hmac, isSameSecret } from '../lib/jwt.ts';
import { MAX_TAG_CHARS, MAX_TOKEN_CHARS } from '../lib/limits.ts';
import { SIGNATURE_DIGITS } from '../lib/mask.ts';
import { isUuid, isValidName } from '../lib/names.ts';
import { milliseconds } from '../lib/time.ts';
import type { Duration } from '../lib/time.ts';

/** Lets a browser follow one job. It is plain JSON, so return it from a route as it is. */
export interface WatchToken<J = unknown> {
  readonly jobId: string;
  /** The secret. It grants access to the job's state, progress, streams and result, and nothing else. */
  readonly token: string;
  /** The path of Leasehold in your app, such as `/leasehold`. */
  readonly path: string;
  /** In ISO 8601. */
  readonly expiresAt: string;
  /** @hidden Only a type, for the result. */
  readonly '~job'?: J;
}

export interface SignalUrlOptions {
  /** The signal that the URL sends: one of the wait's `signals`. Default: the name of the wait. */
  readonly signal?: string;
  /** How long the URL is valid, up to 90 days. Default: `'7 days'`. */
  readonly expiresIn?: Duration;
}

export interface TokenDeps extends AppIdDeps {
  readonly config: Pick<Config, 'authSecret' | 'url'>;
  /** Under `leasehold dev`, it stands in for a missing secret. */
  readonly devToken?: string;
  /** Undefined: Leasehold is at the root, where its pages are below `/dashboard`. */
  readonly mount?: { readonly api: string } | undefined;
}

interface Claims {
  readonly watch: { readonly job: string };
  readonly signal: { readonly job: string; readonly step: string; readonly signal: string };
}

const MAX_DAYS = { watch: 1, signal: 90 };

/** @throws {LeaseholdError} `invalid_request`; `config_invalid` without a secret */
export async function createWatchToken(
  deps: TokenDeps,
  job: string | { readonly id: string },
  expiresIn: Duration = '15 min',
): Promise<WatchToken<never>> {
  const id: unknown = typeof job === 'string' ? job : job?.id;
  if (typeof id !== 'string' || !isUuid(id)) {
    const message = 'watchToken takes the result of enqueue, or a job id.';
    throw new LeaseholdError('invalid_request', message);
  }
  const jobId = id.toLowerCase();
  const { token, exp } = await sign(deps, 'watch', { job: jobId }, expiresIn);
  return {
    jobId,
    token,
    path: deps.mount?.api ?? '',
    expiresAt: new Date(exp * 1000).toISOString(),
  };
}

/** @throws {LeaseholdError} `invalid_request`; `config_invalid` without a secret or an address */
export async function createSignalUrl(
  deps: TokenDeps,
  claims: Claims['signal'],
  expiresIn: Duration = '7 days',
): Promise<string> {
  const url = plainUrl(deps.config.url ?? '');
  if (url === undefined || !/^https?:$/.test(url.protocol)) {
    throw new LeaseholdError(
      'config_invalid',
      'signalUrl needs LEASEHOLD_URL: the address of Leasehold in your app, such as https://shop.example.com/leasehold.',
    );
  }
  if (!isValidName(claims.signal, MAX_TAG_CHARS)) {
    const message = `The "signal" of signalUrl must have 1 to ${MAX_TAG_CHARS} characters.`;
    throw new LeaseholdError('invalid_request', message);
  }
  const { token } = await sign(deps, 'signal', claims, expiresIn);
  const path = url.pathname.replace(/\/+$/, '') + (deps.mount ? '' : '/dashboard');
  return `${url.origin}${path}/signal/${token}`;
}

/**
 * Returns what a token allows, and until when, in local milliseconds. Undefined: it is forged, has expired, or has another purpose.
 * It sends no query. The caller must compare `app` with its own id, after it has checked its rate limit.
 */
export async function readToken<Purpose extends keyof Claims>(
  deps: TokenDeps,
  purpose: Purpose,
  token: string,
): Promise<
  (Claims[Purpose] & { readonly app: unknown; readonly expiresAtMs: number }) | undefined
> {
  const key = getKey(deps, purpose);
  if (!key || token.length > MAX_TOKEN_CHARS) return undefined;
  const wanted = await toToken(purpose, token.split('.')[1] ?? '', key);
  const claims = isSameSecret(token, wanted) ? decodePart(token, 1) : undefined;
  const expiresAtMs = Number(claims?.['exp']) * 1000;
  // Only `sign` has this key, so the claims have its shape.
  return expiresAtMs > deps.clock.now()
    ? { ...(claims as unknown as Claims[Purpose]), app: claims?.['app'], expiresAtMs }
    : undefined;
}

async function sign<Purpose extends keyof Claims>(
  deps: TokenDeps,
  purpose: Purpose,
  claims: Claims[Purpose],
  expiresIn: Duration,
): Promise<{ readonly token: string; readonly exp: number }> {
  const what = purpose === 'watch' ? 'A watch token' : 'A signal URL';
  const key = getKey(deps, purpose);
  if (key === undefined) {
    throw new LeaseholdError(
      'config_invalid',
      `${what} is signed with LEASEHOLD_AUTH_SECRET, which is not set. To create one: openssl rand -hex 32`,
    );
  }
  const lifeMs = milliseconds(expiresIn);
  const days = MAX_DAYS[purpose];
  if (lifeMs > days * 86_400_000) {
    const message = `${what} must expire within ${days === 1 ? '1 day' : `${days} days`}.`;
    throw new LeaseholdError('invalid_request', message);
  }
  const app = await getAppId(deps);
  const exp = Math.ceil((deps.clock.now() + lifeMs) / 1000);
  return { token: await toToken(purpose, encodePart({ ...claims, app, exp }), key), exp };
}

/** No JWT, because lib/mask.ts must recognise the signature, also in a part of the token. */
async function toToken(purpose: keyof Claims, claims: string, key: string): Promise<string> {
  const digits = Array.from(await hmac(claims, key), (byte) => byte.toString(16).padStart(2, '0'));
  return `lh_${purpose}_${digits.join('').slice(0, SIGNATURE_DIGITS)}.${claims}`;
}

function getKey({ config, devToken }: TokenDeps, purpose: keyof Claims): string | undefined {
  const secret = config.authSecret?.reveal() ?? devToken;
  return secret && `leasehold ${purpose} ${secret}`;
}
