/** One deployment with two apps, which have the same jobs and a database each. The host's entry exports only the first. */
import { expect, onTestFinished, test } from 'vitest';
import { watch, type WatchToken } from '../../../functions/package/client.ts';
import { migrate } from '../../../infra/migrate.ts';
import { createTestDatabase, type OwnDatabase } from '../../support/database.ts';
import type { Order } from './app/shop.ts';
import { startDatabaseProxy } from '../support/database-proxy.ts';
import { openTransaction, POLLING, type DeploySettings, type Shop } from '../support/deploy.ts';
import { addJobs } from '../support/host.ts';

export function databasesSuite(deploy: (settings: DeploySettings) => Promise<Shop>): void {
  test('two named apps keep to their own databases, and one goes on while the other is down', async () => {
    const db = await createTestDatabase({ clock: 'running' });
    // The outlet also has the option `schema`, so nothing on this host may need the default one.
    await db.pool.query('alter schema leasehold rename to outlet');
    await migrate({ connectionString: db.pgUrl, schema: 'outlet' });
    const proxy = await startDatabaseProxy(db.pgUrl);
    onTestFinished(async () => {
      proxy.close();
      await db.drop();
    });
    const hourly = `${(new Date().getUTCMinutes() + 59) % 60} * * * *`;
    const shop = await deploy({ cron: hourly, variables: { OUTLET_DATABASE_URL: proxy.url } });
    const add = (app: string, order: Order) => addJobs(shop.host, [order], { 'x-app': app });
    const addWorkflow = (app: string, name: string) =>
      add(app, { type: 'order.fulfil', name, ms: 0, sleep: '1 s' });

    await Promise.all(
      Object.entries({ shop: shop.db, outlet: db }).map(async ([app, own]) => {
        const schema = own === db ? 'outlet' : 'leasehold';
        // The host's one cron has reached both, although no request was for the outlet.
        const slot = `select next_slot_at from ${schema}.schedules where next_slot_at > now()`;
        await expect.poll(() => select(own, slot), POLLING).toHaveLength(1);
        // The hosts' clocks can't move with that of the database, so the schedule goes back to its last time instead.
        await own.pool.query(
          `update ${schema}.schedules set next_slot_at = next_slot_at - interval '1 h', decided_until = decided_until - interval '10 min'`,
        );
        await addWorkflow(app, `${app}/order`);
        await expectJobs(own, schema, [`${app}/order`, 'report.yearly']);

        const { client, txUrl } = await openTransaction(own);
        await add(app, { type: 'email.send', name: `${app}/tx`, ms: 0, txUrl });
        await client.query('commit');
        await expectJobs(own, schema, [`${app}/order`, `${app}/tx`, 'report.yearly']);
      }),
    );
    expect(shop.observer.runs()).toHaveLength(8);

    // A watch token leads to the path of its app, where the job is found.
    const order: Order = { type: 'email.send', name: 'outlet/watched', ms: 0 };
    const tokens = await addJobs(shop.host, [order], { 'x-app': 'outlet', 'x-watch': '1' });
    const token = tokens[0] as unknown as WatchToken;
    let state: string | undefined;
    for await (const job of watch(token, { url: shop.host.url + token.path })) state = job.state;
    expect(state).toBe('succeeded');

    shop.proxy.setAway(true);
    const cron = shop.host.fireCron().catch(() => undefined);
    await addWorkflow('outlet', 'outlet/alone');
    await shop.observer.started('outlet/alone/ship');
    shop.proxy.setAway(false);
    await cron;
    expect(shop.host.output()).not.toContain('app_not_found');
  });
}

/** Waits until the database has exactly these jobs, and all have ended. */
async function expectJobs(
  db: OwnDatabase,
  schema: string,
  names: readonly string[],
): Promise<void> {
  const text = `select coalesce(j.payload ->> 'name', j.type) || case when s.job_id is null then '' else ' (open)' end
    from ${schema}.jobs j left join ${schema}.job_state s on s.job_id = j.id`;
  const read = async () => (await select<string>(db, text)).toSorted();
  await expect.poll(read, POLLING).toEqual(names.toSorted());
}

async function select<Value>({ pool }: OwnDatabase, text: string): Promise<Value[]> {
  return (await pool.query<[Value]>({ text, rowMode: 'array' })).rows.map(([value]) => value);
}
