/** The shop as a server. With `ROLE=worker` it also runs jobs, as docs/run/deploy-server.md shows. */
import { createServer, type IncomingMessage } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { leasehold } from 'leasehold/node';
import type { StartOptions } from 'leasehold/node';
import { createShop } from './shop.ts';

const { ROLE, PORT, WAKE_URL, START_OPTIONS = '{}', STOP_TIMEOUT = '10 s' } = process.env;
const { OWN_POOL, DATABASE_URL } = process.env;
const pool = OWN_POOL
  ? new (await import('pg')).Pool({ connectionString: DATABASE_URL })
  : undefined;
const shop = createShop(process.env, pool);
const jobs = leasehold({
  ...shop.options,
  ...(pool && { database: pool }),
  ...(WAKE_URL && { wakeUrl: WAKE_URL }),
});
const outlet = shop.openOutlet((options) =>
  leasehold({ ...options, wakeUrl: WAKE_URL && `${WAKE_URL}/outlet` }),
);
const { path = '/leasehold' } = shop.options as { readonly path?: string };

if (ROLE === 'worker') {
  await outlet?.start(JSON.parse(START_OPTIONS) as StartOptions);
  const running = await jobs.start(JSON.parse(START_OPTIONS) as StartOptions);
  process.once('SIGTERM', () => {
    void running.stop({ timeout: STOP_TIMEOUT as '10 s' }).then(() => process.exit());
    process.stdout.write('stopping\n');
  });
}

createServer((incoming, outgoing) => {
  void respond(incoming).then(async (response) => {
    outgoing.writeHead(response.status, [...response.headers].flat());
    // It fails when a browser leaves the dashboard, which ends the live stream.
    await pipeline(response.body ?? [], outgoing).catch(() => undefined);
  });
}).listen(Number(PORT), '127.0.0.1', () => process.stdout.write('listening\n'));

async function respond(incoming: IncomingMessage): Promise<Response> {
  const { method = 'GET', url = '/', headers } = incoming;
  const body = await buffer(incoming);
  const request = new Request(`http://${headers.host}${url}`, {
    method,
    headers: headers as Record<string, string>,
    body: body.length > 0 ? body : null,
  });
  if (outlet && url.startsWith('/leasehold/outlet')) return outlet.fetch(request);
  return url.startsWith(path) ? jobs.fetch(request) : shop.handle(request, jobs);
}
