/** The shard router and the databases crash while producers and workers use the HTTP API. */
import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { createAppHarness, type Answer, type AppHarness } from '../../support/app-harness.ts';
import { checkDatabases } from './support/check-databases.ts';
import type { Cluster } from './support/cluster.ts';
import { HttpLoad, postUntilAnswered, type Lease } from './support/http-load.ts';
import { routerOf, POLLING, startWithTwoQueues } from './support/two-queues.ts';
import { withRouter } from './support/with-router.ts';

const QUEUES = ['in-home', 'in-second'];
const JOBS_BETWEEN_CRASHES = 15;

withRouter('crashes behind the HTTP API', () => {
  let cluster: Cluster;
  let app: AppHarness;
  beforeAll(async () => {
    cluster = await startWithTwoQueues();
    app = await createAppHarness(routerOf(cluster));
    for (const queue of QUEUES) {
      await app.call('PUT', `/v1/queues/${queue}`, { body: { backoff_initial_ms: 0 } });
    }
  });
  afterAll(() => app.close());

  const countInSecond = async (from: string): Promise<number> =>
    (await cluster.second.pool.query(`select from ${from}`)).rowCount ?? 0;

  /** Holds the write in the database, freezes the shard router, lets the write commit, and then kills the shard router. */
  async function killRouterAfterCommit(path: string, body: unknown): Promise<Answer> {
    const events = await countInSecond('leasehold.job_events');
    const blocker = await cluster.second.pool.connect();
    await blocker.query('begin; lock table leasehold.job_events in exclusive mode');
    const answer = postUntilAnswered(app, path, body);
    await expect.poll(() => countInSecond('pg_locks where not granted'), POLLING).toBeTruthy();
    cluster.router.freeze();
    blocker.release(true);
    await expect.poll(() => countInSecond('leasehold.job_events'), POLLING).toBe(events + 1);
    await cluster.router.kill();
    await cluster.router.start();
    return await answer;
  }

  test('a job is added, claimed and completed once if the shard router dies between commit and answer', async () => {
    const id = uuidv7();
    const job = { id, queue: 'in-second', type: 'count', payload: {} };
    expect((await killRouterAfterCommit('/v1/jobs', job)).body).toMatchObject({ id });
    const claim = { claim_id: uuidv7(), lease_seconds: 300 };
    const claimed = await killRouterAfterCommit('/v1/queues/in-second/claims', claim);
    expect(claimed.body['jobs']).toMatchObject([{ id, attempt: 1 }]);
    const report = { fencing_token: (claimed.body['jobs'] as Lease[])[0]?.fencing_token };
    expect((await killRouterAfterCommit(`/v1/leases/${id}/complete`, report)).status).toBe(200);

    expect(await checkDatabases([cluster.home, cluster.second], { accepted: [id] })).toMatchObject({
      faults: [],
      reports: { home: { jobs: 0 }, second: { jobs: 1, claims: 1, succeeded: 1 } },
    });
  }, 120_000);

  test('a database that has slept answers the first call, without a retry by the caller', async () => {
    const session = await cluster.router.pool.connect();
    onTestFinished(() => session.release());
    const claim = "select from leasehold.claim('in-second', 'worker', gen_random_uuid())";
    await session.query(claim);
    // A serverless Postgres closes all connections when it goes to sleep.
    await cluster.second.restart();
    await expect(session.query(claim)).resolves.toMatchObject({ rowCount: 0 });
  });

  test('under load, no job is lost, doubled or out of order when servers die, stop, hang and restart', async () => {
    const { router, home, second } = cluster;
    const load = new HttpLoad(app, QUEUES);
    onTestFinished(async () => {
      await cluster.startAll();
      await load.stop();
    });
    const makesProgress = async (queues: readonly string[], message: string): Promise<void> => {
      const from = load.completed.length;
      const done = (name: string): number =>
        load.completed.slice(from).filter(({ queue }) => queue === name).length;
      await expect
        .poll(() => Math.min(...queues.map(done)), { ...POLLING, message })
        .toBeGreaterThan(JOBS_BETWEEN_CRASHES);
    };
    const crashes: readonly [name: string, crash: () => unknown, unharmed: string[]][] = [
      ['the shard router is killed', () => router.kill(), []],
      ['second stops', () => second.stop(), ['in-home']],
      ['home stops', () => home.stop(), ['in-second']],
      ['second is killed', () => second.kill(), ['in-home']],
      ['second hangs', () => second.freeze(), ['in-home']],
      ['all are killed', () => Promise.all([router, home, second].map((one) => one.kill())), []],
    ];
    await makesProgress(QUEUES, 'at the start');
    for (const [name, crash, unharmed] of crashes) {
      await crash();
      await makesProgress(unharmed, `while ${name}`);
      await cluster.startAll();
      await makesProgress(QUEUES, `after ${name}`);
    }
    await load.stopProducers();
    const { accepted, completed, unexpected } = load;
    expect(unexpected).toEqual([]);
    await expect.poll(() => completed.length, POLLING).toBeGreaterThanOrEqual(accepted.length);
    await load.stop();

    expect(completed.map(({ id }) => id).toSorted()).toEqual(accepted.toSorted());
    // A frozen server may write a report long after it has checked the lease.
    const options = { accepted, drained: true, graceMs: POLLING.timeout };
    expect((await checkDatabases([home, second], options)).faults).toEqual([]);
    for (const { pool } of [home, second]) {
      const { rows } = await pool.query<{ numbers: number[] }>(
        `select array_agg((j.payload ->> 'number')::int order by a.started_at) as numbers
         from leasehold.jobs j join leasehold.attempts a on a.job_id = j.id and a.outcome = 'succeeded'
         where j.ordering_key is not null group by j.ordering_key`,
      );
      expect(rows).not.toEqual([]);
      for (const { numbers } of rows) expect(numbers).toEqual(numbers.map((_, at) => at + 1));
    }
  }, 240_000);
});
