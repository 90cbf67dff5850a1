import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { moveQueues } from '../../../../infra/router/move/move-queues.ts';
import { setUpRouter } from '../../../../infra/router/set-up-router.ts';
import { startProgram } from '../../../support/program.ts';
import { checkDatabases } from '../support/check-databases.ts';
import { startCluster, type Cluster } from '../support/cluster.ts';
import { withRouter } from '../support/with-router.ts';
import { Load } from './support/load.ts';
import { openSession, runOnce, valueOf } from './support/two-databases.ts';

withRouter('moving a queue behind the shard router', () => {
  let cluster: Cluster;
  beforeAll(async () => {
    cluster = await startCluster();
    await setUpRouter(cluster.addresses);
  }, 120_000);
  afterAll(() => cluster.close());

  test('10,000 jobs move while producers and workers run: none is lost, doubled or out of order', async ({
    annotate,
  }) => {
    const { router, home, second, addresses } = cluster;
    await valueOf(
      router,
      `leasehold.configure_queue('emails', '{"lease_seconds": 600, "backoff_initial_ms": 0}')`,
    );
    const load = new Load(router.pool);
    while (load.accepted.length < 10_000) await load.add(1000);
    const producing = load.produce();
    const running = Promise.all([producing, load.work('a'), load.work('b'), load.work('c')]);
    const completed = (count: number): Promise<unknown> =>
      Promise.race([
        running,
        vi.waitUntil(() => load.completed.length >= count, { timeout: 200_000 }),
      ]);
    const moreWork = (): Promise<unknown> => completed(load.completed.length + 30);
    try {
      await completed(300);
      const onProgress = runOnce({ history: moreWork, live: moreWork, deleting: moreWork });
      const began = performance.now();
      const { frozenMs } = await moveQueues(addresses, {
        queues: ['emails'],
        to: 'second',
        onProgress,
      });
      await annotate(
        `moved in ${Math.round(performance.now() - began)} ms, frozen for ${frozenMs} ms`,
      );
      load.isProducing = false;
      await producing;
      await completed(load.accepted.length);
    } finally {
      load.isProducing = load.isWorking = false;
      await running;
    }

    const { accepted } = load;
    expect(load.completed.toSorted()).toEqual(accepted.toSorted());
    expect(
      (await checkDatabases([home, second], { accepted, drained: true, graceMs: 60_000 })).faults,
    ).toEqual([]);
    expect(await valueOf(home, 'select count(*)::int from leasehold.job_events')).toBe(0);
    await valueOf(second, 'leasehold.roll_up_stats(50000)');
    const done = `select sum(done)::int from leasehold.stats where step_seconds = 60 and step_kind = ''`;
    expect([await valueOf(home, done), await valueOf(second, done)]).toEqual([
      null,
      accepted.length,
    ]);
  }, 300_000);

  test('lists show a job and its queue once while both databases have them', async () => {
    const { router, addresses } = cluster;
    await valueOf(
      router,
      `select leasehold.cancel(job_id, 'maria') from leasehold.enqueue(leasehold.new_job_id(), 'pdfs', 'pdf', '{}')`,
    );
    const check = async (): Promise<void> => {
      const counts = `array[
        jsonb_array_length(jsonb_path_query_array(leasehold.list_jobs('{}', 10, null), '$.jobs[*] ? (@.queue == "pdfs")')),
        jsonb_array_length(jsonb_path_query_array(leasehold.list_queues(null, 10), '$.queues[*] ? (@.name == "pdfs")'))]`;
      expect(await valueOf(router, counts)).toEqual([1, 1]);
    };
    const onProgress = runOnce({ history: check, committed: check, switched: check });
    await moveQueues(addresses, { queues: ['pdfs'], to: 'second', onProgress });
  });

  test('the command shows its progress, and finishes a move that was killed', async () => {
    const { router, home, second } = cluster;
    const add = `leasehold.enqueue(leasehold.new_job_id(), 'reports', 'report', '{}')`;
    await valueOf(router, add);
    const args = ['infra/cli/main.ts', 'router', 'move', 'reports', 'later', '--to', 'second'];
    const env = {
      DATABASE_URL: router.pgUrl,
      DATABASE_URL_HOME: home.pgUrl,
      DATABASE_URL_SECOND: second.pgUrl,
    };
    const blocker = await openSession(second, 'begin; lock leasehold.queues in share mode');
    const killed = startProgram(process.execPath, args, { cwd: '.', env });
    await killed.until('Writes are waiting');
    killed.signal('SIGKILL');
    await killed.exit;
    await blocker.query('commit');

    const again = startProgram(process.execPath, args, { cwd: '.', env });
    expect(await again.exit).toBe(0);
    expect(again.output()).toContain('Copying unfinished and changed jobs: 1');
    expect(again.output()).toContain('"later" does not exist yet');
    expect(again.output()).toContain('Moved reports to "second".');
    await valueOf(router, add);
    expect(
      await valueOf(second, `select count(*)::int from leasehold.jobs where queue = 'reports'`),
    ).toBe(2);
  }, 60_000);
});
