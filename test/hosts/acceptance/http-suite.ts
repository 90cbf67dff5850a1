/** A host stands between a caller and the API, and must change nothing. test/api/routes/ has the rules of each call. */
import { expect, test } from 'vitest';
import { DASHBOARD_FILES } from '../../../functions/dashboard/built-files.ts';
import type { Api } from '../support/api.ts';

/** Defines the tests for one host. They leave no job behind. */
export function httpSuite(deploy: () => Promise<{ readonly api: Api }>): void {
  test('C.1 over HTTP, a job is added once, waited for, leased and completed, with its text unchanged', async () => {
    const { api } = await deploy();
    const queue = 'a b&c=d?é';
    const job = { queue, type: 'write', payload: '😀 naïve "quoted" \u2028' };
    const claims = `/v1/queues/${encodeURIComponent(queue)}/claims`;
    const claiming = api.call<{ jobs: { id: string }[] }>('POST', claims, { wait: 20 });
    const add = async () =>
      await (await api.send('POST', '/v1/jobs', job, { 'idempotency-key': '"once"' })).json();
    const added = (await add()) as { id: string };
    expect(await add()).toEqual(added);

    const { id } = added;
    expect((await claiming).jobs).toMatchObject([{ id, fencing_token: '1', ...job }]);
    const listed = await api.call('GET', `/v1/jobs?queue=${encodeURIComponent(queue)}`);
    expect(listed).toMatchObject({ jobs: [{ id, state: 'running' }] });
    const waiting = api.call('GET', `/v1/jobs/${id}?wait=20`);
    await api.call('POST', `/v1/leases/${id}/complete`, { fencing_token: '1', result: 'done' });
    expect(await waiting).toMatchObject({ state: 'succeeded', result: 'done' });
  });

  test('C.1 the health route is open, and errors are problem documents', async () => {
    const { api } = await deploy();
    expect(await (await fetch(`${api.url}/v1/health`)).json()).toEqual({ status: 'ok' });
    expect((await fetch(`${api.url}/v1/health`, { method: 'HEAD' })).status).toBe(200);

    for (const [response, status, code] of [
      [await fetch(`${api.url}/v1/jobs`), 401, 'unauthenticated'],
      [await api.send('POST', '/v1/jobs', '{bad'), 400, 'invalid_json'],
      [await api.send('GET', '/v1/nothing'), 404, 'not_found'],
      [await api.send('DELETE', '/v1/jobs'), 405, 'method_not_allowed'],
    ] as const) {
      const { headers } = response;
      expect([response.status, headers.get('content-type')]).toEqual([
        status,
        'application/problem+json',
      ]);
      const requestId = headers.get('x-request-id');
      expect(await response.json()).toMatchObject({ status, code, request_id: requestId });
    }
  });

  test('C.1 the dashboard gets its page, its files and its cookie', async () => {
    const { api } = await deploy();
    expect(await (await fetch(`${api.dashboardUrl}/jobs`)).text()).toContain(
      'dashboard.js"></script>',
    );
    const script = await fetch(`${api.dashboardUrl}/assets/dashboard.js`);
    expect(script.headers.get('content-type')).toBe('text/javascript; charset=utf-8');
    expect((await script.text()) === DASHBOARD_FILES['dashboard.js']?.text).toBe(true);
    const cached = { headers: { 'if-none-match': script.headers.get('etag') ?? '' } };
    expect((await fetch(script.url, cached)).status).toBe(304);

    const signedIn = await fetch(`${api.dashboardUrl}/sign-in`, {
      method: 'POST',
      headers: { 'sec-fetch-site': 'same-origin' },
      body: new URLSearchParams({ token: await api.token('ada') }),
      redirect: 'manual',
    });
    const cookie = `theme=dark; ${signedIn.headers.getSetCookie()[0]?.split(';')[0]}`;
    const session = await fetch(`${api.dashboardUrl}/session`, { headers: { cookie } });
    expect([signedIn.status, await session.json()]).toMatchObject([303, { actor: 'ada' }]);
  });
}
