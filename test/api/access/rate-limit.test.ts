import { describe, expect, test } from 'vitest';

import type { RateLimitedCall, RateVerdict } from '../../../shared/dispatch/platform.ts';
import { createSignalUrl, createWatchToken } from '../../../shared/output/tokens.ts';
import { useApp } from '../../support/app.ts';
import type { Answer, CallOptions } from '../../support/app.ts';

const app = await useApp();

async function call(
  check: (call: RateLimitedCall) => Promise<RateVerdict>,
  method: string,
  path: string,
  options?: CallOptions,
): Promise<Answer> {
  const deps = app.deps({ platform: { rateLimit: { check } } });
  return await app.callApp({ deps }, await app.request(method, path, options));
}

describe('the rate limit of a deployment', () => {
  test('answers 429 with Retry-After, without a query', async () => {
    const before = app.http.endpoint.requests;
    const deny = async (): Promise<RateVerdict> => ({ outcome: 'deny', retryAfterSeconds: 2.2 });
    const refused = await call(deny, 'GET', '/v1/jobs');
    expect(refused).toMatchObject({ status: 429, body: { code: 'rate_limited' } });
    expect(refused.headers.get('retry-after')).toBe('3');
    expect(app.http.endpoint.requests).toBe(before);
  });

  test('gets the actor, the method and the path pattern of each call', async () => {
    const calls: RateLimitedCall[] = [];
    const count = async (one: RateLimitedCall): Promise<RateVerdict> => {
      calls.push(one);
      return { outcome: 'allow' };
    };
    await call(count, 'GET', '/v1/jobs/01900000-0000-7000-8000-000000000001', { actor: 'agent-7' });
    expect(calls).toEqual([{ actor: 'agent-7', method: 'GET', route: '/v1/jobs/:id' }]);
  });

  test('counts watch tokens and signal URLs by their job, before any query', async () => {
    const job = crypto.randomUUID();
    const deps = { ...app.deps(), config: { ...app.deps().config, url: 'https://leasehold.test' } };
    const headers = { authorization: `Bearer ${(await createWatchToken(deps, job)).token}` };
    const { pathname } = new URL(await createSignalUrl(deps, { job, step: 'a', signal: 'a' }));
    const actors: string[] = [];
    const deny = async ({ actor }: RateLimitedCall): Promise<RateVerdict> => {
      actors.push(actor);
      return { outcome: 'deny', retryAfterSeconds: 1 };
    };
    const before = app.http.endpoint.requests;
    expect((await call(deny, 'GET', '/v1/watch', { scope: null, headers })).status).toBe(429);
    expect((await call(deny, 'POST', pathname, { scope: null })).status).toBe(429);
    expect(actors).toEqual([`watch:${job}`, `signal:${job}`]);
    expect(app.http.endpoint.requests).toBe(before);
  });

  test('does not apply to health checks and callers without a token', async () => {
    const never = async (): Promise<RateVerdict> => {
      throw new Error('was asked');
    };
    expect((await call(never, 'GET', '/v1/health', { scope: null })).status).toBe(200);
    expect((await call(never, 'GET', '/v1/jobs', { scope: null })).status).toBe(401);
    expect(app.log.events).not.toContain('rate_limit_failed');
  });

  test('lets the call through when the limiter fails, and logs it', async () => {
    const broken = async (): Promise<RateVerdict> => {
      throw new Error('limiter is down');
    };
    expect((await call(broken, 'GET', '/v1/jobs')).status).toBe(200);
    expect(app.log.events).toContain('rate_limit_failed');
    expect(app.log.text).toContain('limiter is down');
  });
});
