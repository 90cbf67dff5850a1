/** A site that adds or removes a trailing slash, as Next.js does, changes nothing. */
import { expect, onTestFinished, test } from 'vitest';

import { createApp } from '../../../functions/http/app.ts';
import { mountedRequest, parseMount } from '../../../functions/http/mount.ts';
import { createClient } from '../../../shared/client/client.ts';
import { sendToEitherSlash } from '../../../shared/lib/either-slash.ts';
import { signToken, useApp } from '../../support/app.ts';
import { serveFetch } from '../../support/loopback-server.ts';
import { withCli } from '../../support/with-cli.ts';
import { OWN_PAGE } from '../support/dashboard-calls.ts';

const app = await useApp();
const cli = await withCli(app);
const HOME = 'https://app.test/leasehold';

async function site(request: Request): Promise<Response> {
  const { pathname, search } = new URL(request.url);
  if (!pathname.endsWith('/'))
    return new Response(null, { status: 308, headers: { location: `${pathname}/${search}` } });
  const deps = app.deps({ mount: parseMount('/leasehold') });
  return await createApp(deps).fetch(mountedRequest(request, '/leasehold'));
}

test('the client and the command line work', async () => {
  const client = createClient({ url: HOME, token: cli.token, fetch: site });
  const { id } = await client.enqueue('mail', { to: 'ada' });
  const server = await serveFetch(site);
  onTestFinished(() => server.close());
  const env = { LEASEHOLD_URL: server.url('/leasehold') };
  expect(await cli.json(['list', '--queue', 'mail'], { env })).toMatchObject({ jobs: [{ id }] });
  expect((await cli.run(['doctor'], { env })).out).toMatch(/ok +service\.ready/);
});

test.for([
  ['/a/b/?q=1', 2],
  ['https://app.test/a/b/', 2],
  ['https://other.test/a/b/', 1],
  ['http://app.test/a/b/', 1],
  ['/login/', 1],
] as const)('a redirect from /a/b to %s leads to %i requests', async ([location, count]) => {
  const sent: string[] = [];
  await sendToEitherSlash('https://app.test/a/b?q=1', async (url) => {
    sent.push(url);
    return new Response(null, { status: 308, headers: { location } });
  });
  expect(sent).toEqual(['https://app.test/a/b?q=1', 'https://app.test/a/b/?q=1'].slice(0, count));
});

test('the links and the cookie of the sign-in page fit its address', async () => {
  const page = `${HOME}/sign-in/?next=./jobs`;
  const html = await (await site(new Request(page))).text();
  const follow = (pattern: RegExp) => new URL(pattern.exec(html)[1], page).href;
  expect(follow(/stylesheet" href="(.*?)"/)).toBe(`${HOME}/assets/dashboard.css`);
  const action = follow(/action="(.*?)"/);
  const body = new URLSearchParams({ token: await signToken('read'), next: './jobs' });
  const { headers } = await site(new Request(action, { method: 'POST', headers: OWN_PAGE, body }));
  expect(new URL(headers.get('location'), action).href).toBe(`${HOME}/jobs`);
  expect(headers.get('set-cookie')).toContain('Path=/leasehold;');
});
