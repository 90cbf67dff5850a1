/** The same webhooks on each runtime. Every receiver and name server is on loopback. */
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { once } from 'node:events';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { build } from 'esbuild';
import { Miniflare } from 'miniflare';
import { Webhook } from 'standardwebhooks';
import { afterAll, describe, expect, onTestFinished, test } from 'vitest';

import { signingKey } from '../../../infra/dev/secrets.ts';
import { ROOT } from '../../../infra/dev/state-folder.ts';
import { BODIES } from '../../engine/http-request/support/bodies.ts';
import { startNameServer } from '../../engine/http-request/support/name-server.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { createApp, type App } from '../package/support/app.ts';
import { cloudflareWith } from '../support/cloudflare/host.ts';
import { POLLING, useHost } from '../support/deploy.ts';
import { functionHost } from '../support/functions/host.ts';
import { installShop, shopVariables, type OtherApp } from '../support/host.ts';
import { lambdaHost } from '../support/lambda/host.ts';

const KEY = signingKey();
const [receiver, nameServer] = [await startLoopbackServer(), await startNameServer()];
const requests: { url: string; body: string; headers: Record<string, string> }[] = [];
receiver.serve((request, response) => {
  const { url = '', headers } = request;
  void text(request).then((body) => {
    requests.push({ url, body, headers: headers as Record<string, string> });
    response
      .writeHead(Number(url.slice(1, 4)), { location: '/200', 'retry-after': '120' })
      .end('ök');
  });
});
afterAll(async () => {
  nameServer.close();
  await receiver.close();
});

const APP: OtherApp = {
  packages: ['pg'],
  code: `
import { httpRequest } from 'leasehold/http-request';
${readFileSync(join(ROOT, 'test/engine/http-request/support/bodies.ts'), 'utf8')}
const endpoint = (url) => ({ url, secrets: ['${KEY}'], headers: { api_key: 'k3y' } });
const toListed = httpRequest({ allowedHosts: ['127.0.0.1:*'], endpoint }, { type: 'listed', timeout: '10 s' });
const toPublic = httpRequest({
  allowedHosts: 'public',
  allowHttp: true,
  endpoint: async (url) => {
    if (globalThis.Cloudflare) return endpoint(url);
    const dns = globalThis.process.getBuiltinModule('node:dns');
    dns.setServers?.(['${nameServer.address}']);
    // An old runtime stops before the lookup. A newer one may ask no other server.
    if (!url.endsWith('/old') && dns.promises.getServers().join() !== '${nameServer.address}') throw new Error('No resolver.');
    return endpoint(url);
  },
}, { type: 'public', timeout: '10 s' });
export const createShop = () => ({
  options: { name: 'shop', jobs: [toListed, toPublic], maxConcurrency: 2 },
  openOutlet: () => undefined,
  handle: async (request, jobs) => {
    if (request.method !== 'POST') return new Response('Open.');
    const added = await jobs.enqueue((await request.json()).map(({ url, at, isPublic }) =>
      (isPublic ? toPublic : toListed).job({ endpoint: url, ...BODIES[at]?.[1] })));
    return Response.json(added.map(({ id }) => id));
  },
});`,
};

const SERVER = `
import { createServer } from 'node:http';
import process from 'node:process';
import { leasehold } from 'leasehold/node';
import { createShop } from './shop.ts';
const shop = createShop();
const jobs = leasehold(shop.options);
await jobs.start();
const server = createServer(async (request, response) => {
  let body = '';
  for await (const part of request) body += part;
  response.end(await (await shop.handle({ method: request.method, json: () => JSON.parse(body) }, jobs)).text());
});
server.listen(0, '127.0.0.1', () => console.log('port=' + server.address().port + ';'));`;
const MANIFEST = JSON.stringify({ type: 'module', allowScripts: { bun: true, deno: true } });

function getCommand(
  { folder }: App,
  runtime: string | undefined,
  file: string,
): [string, string[]] {
  if (runtime === undefined) return ['node', [file]];
  return runtime.startsWith('deno')
    ? [join(folder, 'node_modules/deno/deno'), ['run', '-A', file]]
    : [join(folder, 'node_modules/.bin/bun'), [file]];
}
const QUIET = { DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1' };

/** A server that calls `jobs.start()`, in Node or in the runtime of that package. */
const server = (runtime?: string) => ({
  install: async () => {
    const files = { 'package.json': MANIFEST, 'main.js': SERVER };
    const app = await installShop(files, runtime ? [runtime] : [], APP);
    return {
      remove: () => app.remove(),
      start: async (settings) => {
        const env = { ...QUIET, ...shopVariables(settings) };
        const program = app.start(...getCommand(app, runtime, 'main.js'), env);
        await expect.poll(() => program.output(), POLLING).toMatch(/port=\d+;/);
        return {
          url: `http://127.0.0.1:${/port=(\d+);/.exec(program.output())?.[1]}`,
          fireCron: async () => undefined,
          wakeUps: async () => [],
          violations: async () => [],
          output: () => program.output(),
          stop: async () => {
            program.signal('SIGKILL');
            await program.exit;
          },
        };
      },
    };
  },
});

const CHECKED = 'dead: The URL resolves to a private or reserved address.';
const RUNTIMES = [
  { name: 'Node', host: server(), unlisted: CHECKED },
  { name: "Lambda's bundle", host: lambdaHost({ containers: 3 }, APP), unlisted: CHECKED },
  { name: 'workerd', host: cloudflareWith(APP), unlisted: 'global_fetch_strictly_public' },
  { name: "Supabase's Deno", host: functionHost('supabase', APP), unlisted: CHECKED },
  { name: 'Deno 2.7.14', host: server('deno@=2.7.14'), unlisted: CHECKED },
  { name: 'Bun 1.3.14', host: server('bun@=1.3.14'), unlisted: CHECKED },
  { name: 'Deno 2.2.0', host: server('deno@=2.2.0'), unlisted: 'Upgrade to Deno 2.7.14' },
  { name: 'Bun 1.2.6', host: server('bun@=1.2.6'), unlisted: 'Upgrade to Bun 1.3.14' },
];

describe.for(RUNTIMES)('on $name', { timeout: 240_000 }, ({ name, host, unlisted }) => {
  const deploy = useHost(host);

  test('each webhook arrives once and whole, and each response and URL is judged', async () => {
    const shop = await deploy();
    requests.length = 0;
    /** Returns how each job's first attempt has ended. */
    const send = async (orders: object[]) => {
      const ids = await shop.add(...(orders as never[]));
      const read = () =>
        shop.select<string>(
          `select concat(e.next_state, ': ', coalesce(e.error ->> 'message', e.result ->> 'body', e.details::text))
           from unnest($1::uuid[]) with ordinality j (id, place)
           cross join lateral (
             select * from leasehold.job_events x
             where x.job_id = j.id and x.attempt = 1 and x.next_state is not null order by x.id limit 1
           ) e
           order by j.place`,
          ids,
        );
      await expect.poll(read, { timeout: 120_000, interval: 200 }).toHaveLength(ids.length);
      return await read();
    };

    const sent = await send(BODIES.map((_, at) => ({ url: receiver.url(`/200/${at}`), at })));
    expect(sent).toEqual(BODIES.map(() => 'succeeded: ök'));
    expect(requests).toHaveLength(BODIES.length);
    for (const { url, body, headers } of requests) {
      const time = new Date(Number(headers['webhook-timestamp']) * 1000);
      const signature = new Webhook(KEY).sign(headers['webhook-id'], time, body);
      expect(body).toBe(BODIES[Number(url.slice(5))][2]);
      expect(headers).toMatchObject({ api_key: 'k3y', 'webhook-signature': signature });
    }

    const statuses = [204, 307, 410, 429, 999];
    expect(await send(statuses.map((status) => ({ url: receiver.url(`/${status}`) })))).toEqual([
      'succeeded: ',
      expect.stringContaining('pending: The receiver sent a redirect'),
      'dead: The receiver responded with 410: ök',
      'pending: The receiver responded with 429: ök',
      'pending: The receiver responded with 999: ök',
    ]);

    const isOld = unlisted.startsWith('Upgrade');
    const url = `://v4.example.com:${receiver.port}/${isOld ? 'old' : '200'}`;
    const [secure, plain] = await send(
      ['https', 'http'].map((scheme) => ({ url: scheme + url, isPublic: true })),
    );
    expect(secure).toMatch(
      unlisted === CHECKED ? CHECKED : new RegExp(`^escalated: .*${unlisted}`),
    );
    expect(plain).toContain(name.startsWith('Supabase') ? 'must be https on Supabase' : unlisted);
    expect(requests).toHaveLength(BODIES.length + statuses.length);
  });
});

async function bundle(contents: string, platform: 'node' | 'neutral'): Promise<string> {
  const stdin = { contents, resolveDir: ROOT };
  const built = await build({ stdin, platform, bundle: true, format: 'esm', write: false });
  return built.outputFiles[0].text;
}

// A guarded job never reaches loopback, so these call the transport itself.
describe('a request to a host that is not listed', { timeout: 180_000 }, () => {
  test.skipIf(process.platform !== 'linux').for([undefined, 'deno@=2.7.14', 'bun@=1.3.14'])(
    'goes to the address that was checked, and not to that of its name (%s)',
    async (runtime) => {
      const checked = createServer((_, response) => response.end('checked'));
      await once(checked.listen(receiver.port, '127.0.0.2'), 'listening');
      onTestFinished(() => void checked.close());
      const probe = await bundle(
        `import { chooseOutbound } from './functions/platforms/node/outbound.ts';
         const request = new Request('http://localhost:${receiver.port}/200', { method: 'POST', body: 'x' });
         console.log(await (await chooseOutbound().fetch(request, { addresses: ['127.0.0.2'] })).text());`,
        'node',
      );
      const files = { 'package.json': MANIFEST, 'probe.js': probe };
      const app = await createApp(files, runtime ? [runtime, 'pg'] : ['pg']);
      onTestFinished(() => app.remove());
      expect((await app.run(...getCommand(app, runtime, 'probe.js'), QUIET)).trim()).toBe(
        'checked',
      );
    },
  );

  test('is allowed on workerd with the flag global_fetch_strictly_public', async () => {
    const script = await bundle(
      `import { cloudflareOutbound } from './functions/platforms/cloudflare/outbound.ts';
       import { guardedFetch } from './shared/handlers/guarded-fetch.ts';
       const outbound = { ...cloudflareOutbound, fetch: async () => new Response('Sent.') };
       export default { fetch: () => guardedFetch(outbound)('https://hooks.example.com/') };`,
      'neutral',
    );
    const modules = { 'worker.js': { type: 'esm', contents: script } } as const;
    const config = {
      name: 'shop',
      compatibilityDate: '2026-11-17',
      compatibilityFlags: ['global_fetch_strictly_public'],
      manifest: { mainModule: 'worker.js', modulesRoot: '/', modules },
    };
    const local = { host: '127.0.0.1', cf: false, telemetry: { enabled: false } };
    const worker = new Miniflare({ ...local, workers: [{ config }] });
    onTestFinished(() => worker.dispose());
    expect(await (await worker.dispatchFetch('http://shop.test/')).text()).toBe('Sent.');
  });
});
