import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { moveQueues } from '../../../infra/front/move/move-queues.ts';
import { setUpFront } from '../../../infra/front/set-up-front.ts';
import { startProgram } from '../../support/program.ts';
import { checkDatabases } from '../support/check-databases.ts';
import { startCluster, type Cluster } from '../support/cluster.ts';
import { withFront } from '../support/with-front.ts';
import { Load } from './support/load.ts';
import { openSession, runOnce, valueOf } from './support/two-databases.ts';

withFront('X.2 moving a queue behind the front', () => {
  let cluster: Cluster;
  beforeAll(async () => {
    cluster = await startCluster();
    await setUpFront(cluster.addresses);
  }, 120_000);
  afterAll(() => cluster.close());

  test('X.2 10,000 jobs move while producers and workers run: none is lost, doubled or out of order', async ({
    annotate,
  }) => {
    const { front, home, second, addresses } = cluster;
    await valueOf(
      front,
      `leasehold.configure_queue('emails', '{"lease_seconds": 600, "backoff_initial_ms": 0}')`,
    );
    const load = new Load(front.pool);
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

  test('X.2 lists show a job and its queue once while both databases have them', async () => {
    const { front, addresses } = cluster;
    await valueOf(
      front,
      `select leasehold.cancel(job_id, 'maria') from leasehold.enqueue(leasehold.new_job_id(), 'pdfs', 'pdf', '{}')`,
    );
    const check = async (): Promise<void> => {
      const counts = `array[
        jsonb_array_length(jsonb_path_query_array(leasehold.list_jobs('{}', 10, null), '$.jobs[*] ? (@.queue == "pdfs")')),
        jsonb_array_length(jsonb_path_query_array(leasehold.list_queues(null, 10), '$.queues[*] ? (@.name == "pdfs")'))]`;
      expect(await valueOf(front, counts)).toEqual([1, 1]);
    };
    const onProgress = runOnce({ history: check, committed: check, switched: check });
    await moveQueues(addresses, { queues: ['pdfs'], to: 'second', onProgress });
  });

  test('X.2 the command shows its progress, and finishes a move that was killed', async () => {
    const { front, home, second } = cluster;
    const add = `leasehold.enqueue(leasehold.new_job_id(), 'reports', 'report', '{}')`;
    await valueOf(front, add);
    const args = ['infra/cli/main.ts', 'front', 'move', 'reports', 'later', '--to', 'second'];
    const env = {
      DATABASE_URL: front.pgUrl,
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
    await valueOf(front, add);
    expect(
      await valueOf(second, `select count(*)::int from leasehold.jobs where queue = 'reports'`),
    ).toBe(2);
  }, 60_000);
});
