/**
 * Watch tokens and signal URLs are expiring credentials. They let someone without an account watch or signal one specific job.
 *
 * The signing key is derived from `LEASEHOLD_AUTH_SECRET` and the token's purpose, so one kind of token can't be used as the
 * other, or as a bearer token. Tokens include the app id, because another app may have a job with the same id. They aren't
 * stored, so the only way to revoke them is to change the secret or the app id. The app loads this file on first use.
 */
import { getAppId } from '../database/app-id.ts';
import type { AppIdDeps } from '../database/app-id.ts';
import type { Config } from '../lib/config.ts';
import { LeaseholdError } from '../lib/errors.ts';
import { toHex } from '../lib/hex.ts';
import { plainUrl } from '../lib/http.ts';
import { decodePart, encodePart, hmac, isSameSecret } from '../lib/jwt.ts';
import { MAX_TAG_CHARS, MAX_TOKEN_CHARS } from '../lib/limits.ts';
import { SIGNATURE_DIGITS } from '../lib/mask.ts';
import { isUuid, isValidName } from '../lib/names.ts';
import { milliseconds } from '../lib/time.ts';
import type { Duration } from '../lib/time.ts';

/** Lets a browser follow one job. It's plain JSON, so you can return it directly from a route. */
export interface WatchToken<J = unknown> {
  readonly jobId: string;
  /** The secret. It grants access to the job's state, progress, streams and result, and nothing else. */
  readonly token: string;
  /** The path where Leasehold is mounted in your app, such as `/leasehold`. */
  readonly path: string;
  /** When the token expires, as an ISO 8601 timestamp. */
  readonly expiresAt: string;
  /** @hidden Carries the job's type, so that the result is typed. Never set at runtime. */
  readonly '~job'?: J;
}

export interface SignalUrlOptions {
  /** The signal that the URL sends, which must be one of the wait's `signals`. Default: the wait's name. */
  readonly signal?: string;
  /** How long the URL is valid, up to 90 days. Default: `'7 days'`. */
  readonly expiresIn?: Duration;
}

export interface TokenDeps extends AppIdDeps {
  readonly config: Pick<Config, 'authSecret' | 'url'>;
  /** The fallback secret that `leasehold dev` uses if none is configured. */
  readonly devToken?: string;
  /** Where Leasehold is mounted. Undefined if it's served at the root, in which case its pages are under `/dashboard`. */
  readonly mount?: { readonly api: string } | undefined;
}

interface Claims {
  readonly watch: { readonly job: string };
  readonly signal: { readonly job: string; readonly step: string; readonly signal: string };
}

const MAX_DAYS = { watch: 1, signal: 90 };

/** @throws {LeaseholdError} `invalid_request` for an invalid argument, or `config_invalid` if no secret is configured */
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

/**
 * @throws {LeaseholdError} `invalid_request` for an invalid argument, or `config_invalid` if the secret or the URL isn't
 * configured
 */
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
 * Verifies a token and returns its claims and expiry time in milliseconds. Returns undefined if the token is forged, expired or
 * meant for another purpose.
 * The caller must still check that `app` is this app's id. That check may query the database, so apply the rate limit first.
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
  // The cast is safe, because a valid signature proves that `sign` created these claims.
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

/** Signs and formats a token. We don't use a JWT, because lib/mask.ts has to recognize the signature even in a partial token. */
async function toToken(purpose: keyof Claims, claims: string, key: string): Promise<string> {
  const digits = toHex(await hmac(claims, key));
  return `lh_${purpose}_${digits.slice(0, SIGNATURE_DIGITS)}.${claims}`;
}

function getKey({ config, devToken }: TokenDeps, purpose: keyof Claims): string | undefined {
  const secret = config.authSecret?.reveal() ?? devToken;
  return secret && `leasehold ${purpose} ${secret}`;
}
