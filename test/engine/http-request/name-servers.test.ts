/** A customer's name server delays nobody else. Every name resolves to loopback, or to nothing. */
import dns from 'node:dns';
import { expect, onTestFinished, test, vi } from 'vitest';

import { httpRequest } from '../../../functions/package/http-request.ts';
import { nodeOutbound } from '../../../functions/platforms/node/outbound.ts';
import { useDatabase } from '../../support/fixture.ts';
import { useNameServer } from './support/name-server.ts';
import { createWebhookApp, KEY } from './support/webhook-app.ts';

const db = await useDatabase({ clock: 'running' });

test.for([
  ['both.example.com', ['127.0.0.1', '::1']],
  ['v4.example.com', ['127.0.0.1']],
  ['deaf6.example.com', ['127.0.0.1']],
  ['slow4.example.com', ['127.0.0.1']],
  ['[::1]', ['::1']],
] as const)('%s has the addresses %j', { tags: 'slow' }, async ([host, addresses]) => {
  await useNameServer();
  expect(await nodeOutbound.lookup?.(host)).toEqual(addresses);
});

test('an unknown name is an error', async () => {
  await useNameServer();
  await expect(nodeOutbound.lookup?.('no.example.com')).rejects.toMatchObject({
    code: 'ENOTFOUND',
  });
});

test(
  'of 200 endpoints, 170 get their webhooks while the others hang, refuse or have a silent name server',
  { tags: 'slow', timeout: 60_000 },
  async () => {
    const server = await useNameServer();
    // `dns.lookup` would ask the system's resolver, on a thread that the app's connections need.
    const lookup = vi.spyOn(dns.promises, 'lookup').mockRejectedValue(new Error('Not allowed.'));
    const byName = httpRequest(
      {
        allowedHosts: 'public',
        endpoint: (id) => ({ url: `https://${id}.example.com/`, secrets: [KEY] }),
      },
      { type: 'by.name' },
    );
    const { jobs, deliver, register, requests } = await createWebhookApp(db, { jobs: [byName] });
    const add = (length: number, create: (at: number) => ReturnType<typeof deliver.job>) =>
      jobs.enqueue(Array.from({ length }, (_, at) => create(at)));
    const running = await jobs.start();
    onTestFinished(() => running.stop({ timeout: '1 s' }));
    await add(10, (at) => byName.job({ endpoint: `silent.${at}` }));
    await add(10, (at) => deliver.job({ endpoint: register(`hangs ${at}`, '/hangs') }));
    await add(50, (at) => deliver.job({ endpoint: register(`busy ${at % 10}`, '/429?wait=120') }));
    await expect.poll(() => server.asked.length).toBeGreaterThanOrEqual(20);

    const healthy = await add(170, (at) => deliver.job({ endpoint: register(`ok ${at}`, '/200') }));
    await Promise.all(healthy.map((job) => jobs.result(job)));
    expect(await nodeOutbound.lookup?.('v4.example.com')).toEqual(['127.0.0.1']);
    expect(await jobs.count(byName)).toMatchObject({ running: 10 });
    await expect.poll(() => jobs.count(deliver)).toMatchObject({ running: 10, retrying: 20 });
    expect([requests.length, lookup.mock.calls]).toEqual([170 + 10 + 20, []]);
  },
);
