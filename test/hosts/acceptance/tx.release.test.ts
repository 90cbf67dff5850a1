/**
 * `{ tx }` on each kind of host. The test holds the transaction, and the shop sends its statements through a function. So the commit
 * can come when the producer is frozen or dead, as if it had died right after sending it.
 */
import type pg from 'pg';
import { describe, expect, test } from 'vitest';
import { cloudflare } from '../support/cloudflare/host.ts';
import { openTransaction, useHost, type Shop } from '../support/deploy.ts';
import { functionHost } from '../support/functions/host.ts';
import { addJobs, type Host } from '../support/host.ts';
import { lambdaHost } from '../support/lambda/host.ts';
import { nodeHost, type NodeDeployment } from '../support/node.ts';

const HOSTS: Host[] = [nodeHost, cloudflare, lambdaHost(), functionHost('netlify')];

describe.for(HOSTS)('on $name', { timeout: 120_000 }, (host) => {
  const deploy = useHost(host);

  test('a producer that is killed just before its commit adds nothing, and just after it loses nothing', async () => {
    const shop = await deploy();
    const [before, after] = [await addIn(shop, 'before'), await addIn(shop, 'after')];
    await ((shop.host as Partial<NodeDeployment>).killWeb?.() ?? shop.host.kill());
    await before.end();
    await after.query('commit');
    const runs = async (): Promise<string[]> => {
      if (host.promises.timer === 'coarse') await shop.host.fireTimer();
      return shop.observer.runs().map(({ name }) => name);
    };
    await expect.poll(runs, { timeout: 70_000, interval: 2000 }).toEqual(['after']);
    await shop.finish();
    expect(await shop.select('select 1 from leasehold.jobs')).toHaveLength(1);
  });

  test('a job starts after a short transaction, and after one that outlasts its request', async () => {
    const shop = await deploy();
    await (await addIn(shop, 'short')).query('commit');
    await shop.observer.started('short');
    await shop.finish();
    const long = await addIn(shop, 'long');
    shop.proxy.statements.length = 0;
    const polls = () => shop.proxy.statements.filter((name) => name === 'due_queues').length;
    await expect.poll(polls, { timeout: 25_000 }).toBeGreaterThan(8);
    await long.query('commit');
    await shop.observer.started('long');
    await shop.finish();
  });
});

/** Returns the connection whose open transaction has the job. */
async function addIn({ db, host }: Shop, name: string): Promise<pg.Client> {
  const { client, txUrl } = await openTransaction(db);
  await addJobs(host, [{ type: 'email.send', name, ms: 0, txUrl }]);
  return client;
}
