import { describe, expect, test } from 'vitest';

import { createApp } from '../../../functions/http/app.ts';
import { ALL_ROUTES, useApp, signToken } from '../../support/app.ts';

const app = await useApp();

async function send(url: string, init: RequestInit = {}): Promise<Response> {
  return await createApp(app.deps()).fetch(new Request(url, init));
}

const PATHS = ALL_ROUTES.map(({ method, path }) => ({
  method,
  path: path.replaceAll(/:[a-z]+|\*/g, 'x'),
}));

describe('plain http from another machine', () => {
  test.each(PATHS)(
    '$method $path is refused, or redirected to https for a page',
    async ({ method, path }) => {
      const before = app.http.endpoint.requests;
      const headers = {
        authorization: `Bearer ${await signToken('read work operate enqueue human')}`,
        'x-forwarded-proto': 'https', // any caller can send it
      };
      const response = await send(`http://jobs.example:8080${path}?a=b`, { method, headers });
      const isPage = method === 'GET' && path.startsWith('/dashboard');
      const [status, location] = isPage ? [308, `https://jobs.example${path}?a=b`] : [403, null];
      expect([response.status, response.headers.get('location')]).toEqual([status, location]);
      expect(response.headers.get('strict-transport-security')).toBeNull();
      expect(app.http.endpoint.requests).toBe(before);
    },
  );

  test('gets the same answer with a bad token as with a good one', async () => {
    const headers = { authorization: 'Bearer junk' };
    const response = await send('http://jobs.example/v1/jobs', { headers });
    expect(response.status).toBe(403);
    expect(await response.json()).toMatchObject({ code: 'https_required' });
  });

  test('is allowed on the same machine', async () => {
    for (const host of ['localhost:8787', '127.0.0.1:8787', '[::1]:8787']) {
      expect((await send(`http://${host}/v1/health`)).status).toBe(200);
    }
  });
});

test.each(['/v1/health', '/dashboard/sign-in', '/v1/jobs', '/nothing'])(
  '%s over https tells browsers to use only https from now on',
  async (path) => {
    const { headers } = await send(`https://jobs.example${path}`);
    expect(headers.get('strict-transport-security')).toBe('max-age=31536000');
  },
);
