/** `leasehold/node` with the `pg` driver, on a shard router. */
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { defineEvent, defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { checkDatabases } from './support/check-databases.ts';
import type { Cluster } from './support/cluster.ts';
import type { Server } from './support/server.ts';
import { POLLING, startWithTwoQueues } from './support/two-queues.ts';
import { withRouter } from './support/with-router.ts';

let charges = 0;
const mail = defineJob({ type: 'mail', queue: 'in-home', run: () => null });
const pack = defineJob({ type: 'pack', queue: 'in-second', run: () => null });
const report = defineJob({
  type: 'report',
  queue: 'in-second',
  cron: '0 0 1 1 *',
  run: () => null,
});
const order = defineJob({
  type: 'order',
  queue: 'in-second',
  run: async (_, ctx) => {
    await ctx.step('charge', () => (charges += 1));
    await ctx.sleep('cool off', '100 ms');
    await ctx.waitFor('paid', { timeout: '1 min' });
    await ctx.spawn('pack', [pack.job(), pack.job()]);
    return (await ctx.join('pack')).map(({ state }) => state);
  },
});

withRouter('the package on two databases', () => {
  let cluster: Cluster;
  beforeAll(async () => {
    cluster = await startWithTwoQueues();
  });
  afterAll(() => cluster.close());

  const newProcess = () =>
    leasehold({
      name: 'shop',
      jobs: [mail, pack, order, report],
      database: cluster.router.pool,
      logger: new RecordingLog(),
    });

  /** It does not poll, so only the wake-up timer finds work. */
  async function startProcess() {
    const jobs = newProcess();
    const running = await jobs.start({ pollInterval: false });
    onTestFinished(() => running.stop());
    return jobs;
  }

  test('an event with a key is rejected, and adds no job', async () => {
    const paid = defineEvent({ type: 'paid', key: () => '42' });
    const ship = defineJob({ type: 'ship', queue: 'in-second', on: [paid], run: () => null });
    const jobs = leasehold({
      jobs: [ship],
      database: cluster.router.pool,
      logger: new RecordingLog(),
    });
    for (const publish of [() => jobs.publish(paid), () => jobs.publish([paid.event()])]) {
      await expect(publish()).rejects.toMatchObject({
        code: 'invalid_request',
        message: expect.stringContaining('several databases. Remove its key') as unknown,
      });
      const added = await cluster.second.pool.query(
        `select from leasehold.jobs where type = 'ship'`,
      );
      expect(added.rowCount).toBe(0);
    }
  });

  test('the jobs of a stopped database run by themselves when it is back', async () => {
    await newProcess().enqueue(pack);
    await cluster.second.stop();
    const jobs = await startProcess();
    await jobs.enqueue(mail);
    await expect.poll(() => succeeded(cluster.home), POLLING).toEqual(['mail']);

    await cluster.second.start();
    await expect.poll(() => succeeded(cluster.second), POLLING).toEqual(['pack']);
    // The process started during the outage, so it writes its schedule only now.
    await expect.poll(() => schedules(cluster.second), POLLING).toEqual([{ name: 'report' }]);
    expect(await schedules(cluster.home)).toEqual([]);
  }, 120_000);

  test('a declared schedule fires in the database of its queue', async () => {
    await cluster.second.pool.query(
      `update leasehold.schedules
       set decided_until = now() - interval '1 year', next_slot_at = date_trunc('year', now())`,
    );
    await startProcess();
    await expect.poll(() => succeeded(cluster.second), POLLING).toContain('report');
  });

  test('a job runs its step, sleeps, gets a signal and joins its children', async () => {
    const jobs = await startProcess();
    const { id } = await jobs.enqueue(order);
    await jobs.sendSignal(id, 'paid');
    await expect
      .poll(() => jobs.get(id), POLLING)
      .toMatchObject({ state: 'succeeded', result: ['succeeded', 'succeeded'] });
    expect(charges).toBe(1);
    const { faults } = await checkDatabases([cluster.home, cluster.second], { drained: true });
    expect(faults).toEqual([]);
  });
});

async function succeeded({ pool }: Server): Promise<string[]> {
  const { rows } = await pool.query<{ type: string }>(
    `select j.type from leasehold.jobs j join leasehold.attempts a on a.job_id = j.id where a.outcome = 'succeeded'`,
  );
  return rows.map(({ type }) => type);
}

async function schedules({ pool }: Server): Promise<unknown[]> {
  return (await pool.query<{ name: string }>('select s.name from leasehold.schedules s')).rows;
}
