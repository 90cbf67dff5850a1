/** What callers of the HTTP API and users of the command line see while one database is down. */
import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';

import { dispatch, tick } from '../../../shared/dispatch/dispatcher.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { createCliHarness } from '../../support/cli-harness.ts';
import type { CliHarness } from '../../support/cli-harness.ts';
import type { AppHarness } from '../../support/app-harness.ts';
import type { Cluster } from './support/cluster.ts';
import type { Lease } from './support/http-load.ts';
import { routerOf, POLLING, startWithTwoQueues } from './support/two-queues.ts';
import { withRouter } from './support/with-router.ts';

const QUEUES = ['in-home', 'in-second'];
/** Only the dispatcher gets them, because an API with a handler for a queue lets nobody claim from it. */
const handlers = createRegistry(
  QUEUES.map((queue) => defineJob({ type: queue, queue, run: () => null })),
);
const LISTS = ['overview', 'queues', 'jobs', 'dead-jobs', 'escalations', 'schedules'];

withRouter('the HTTP API on two databases', () => {
  let cluster: Cluster;
  let cli: CliHarness;
  let app: AppHarness;
  beforeAll(async () => {
    cluster = await startWithTwoQueues();
    cli = await createCliHarness(routerOf(cluster));
    ({ app } = cli);
    for (const queue of QUEUES) await add(queue);
  });
  afterAll(() => cli.close());

  const get = async (path: string) => (await app.call('GET', `/v1/${path}`)).body;
  const post = (path: string, body: unknown) => app.call('POST', `/v1/${path}`, { body });
  async function add(queue: string): Promise<string> {
    const id = uuidv7();
    expect((await post('jobs', { id, queue, type: queue, payload: null })).status).toBe(201);
    return id;
  }
  const failedCalls = (): number =>
    cluster.router.log.filter((line) => line.includes('leasehold: database')).length;
  /** A claim that nearly always tries the first queue first. */
  const claimOf = (first: string, then: string) => ({
    queues: [{ name: first, weight: 100 }, { name: then }],
  });

  test('the event log, the live feed and the outbox say which database they cover', async () => {
    for (const path of ['events', 'events?order=newest', 'outbox/events', 'outbox/metrics']) {
      expect([path, await get(path)]).toMatchObject([path, { covers_database: 'home' }]);
    }
    expect(await get('events?queue=in-second')).toMatchObject({ covers_database: 'second' });
    expect(await get('overview')).toMatchObject({ live_database: 'home' });
  });

  test('a repeated claim from several queues takes no second job in another database', async () => {
    const claim = { claim_id: uuidv7() };
    const first = await post('claims', { ...claim, ...claimOf('in-home', 'in-second') });
    const again = await post('claims', { ...claim, ...claimOf('in-second', 'in-home') });
    expect(again.body['jobs']).toMatchObject([{ id: (first.body['jobs'] as Lease[])[0]?.id }]);
  });

  test('the jobs and queues of a stopped database are unavailable, not missing or empty', async () => {
    const stranded = await add('in-second');
    await cluster.second.stop();
    onTestFinished(() => cluster.startAll());
    const answers = await Promise.all([
      app.call('GET', `/v1/jobs/${stranded}`),
      app.call('GET', '/v1/queues/in-second'),
      post('queues/in-second/claims', {}),
      post(`leases/${stranded}/complete`, { fencing_token: '1' }),
    ]);
    expect(answers.map(({ status }) => status)).toEqual([503, 503, 503, 503]);
  });

  describe.each([
    { down: 'second', up: 'home', how: 'stop' },
    { down: 'home', up: 'second', how: 'stop' },
    { down: 'second', up: 'home', how: 'freeze' },
  ] as const)('after a $how of $down', ({ down, up, how }) => {
    const [stopped, working] = [`in-${down}`, `in-${up}`];
    let stranded: string;
    beforeAll(async () => {
      stranded = await add(stopped);
      const body = {
        cron: '* * * * *',
        time_zone: 'UTC',
        queue: working,
        type: how,
        payload: null,
      };
      await app.call('PUT', `/v1/schedules/${how}-${down}`, { body });
      // Open several connections, so that a retry does not get a new one.
      await Promise.all(LISTS.map((path) => get(path)));
      await cluster[down][how]();
    });

    test('lists, overview and metrics show the other database, and name the missing one', async () => {
      for (const path of LISTS) {
        expect([path, await get(path)]).toMatchObject([path, { databases_left_out: [down] }]);
      }
      expect((await get('overview'))['queues']).toMatchObject([{ name: working }]);
      for (const path of ['ready', 'stats', 'errors', 'changes', `jobs?queue=${working}`]) {
        expect([path, (await app.call('GET', `/v1/${path}`)).status]).toEqual([path, 200]);
      }
      const metrics = await app.deps().metrics.read({ fresh: true });
      expect(metrics).toMatchObject({ databases_left_out: [down], queues: [{ name: working }] });
      for (const command of ['status', 'list']) {
        const { out, err } = await cli.run([command]);
        expect(out).toContain(working);
        expect(err).toContain(`Database "${down}" is down and left out.`);
      }
    }, 60_000);

    test('a claim from several queues skips the stopped one, without a pause for retries', async () => {
      await add(working);
      const failures = failedCalls();
      // The driver sends each try as one request.
      const requests = vi.spyOn(globalThis, 'fetch');
      const { body } = await post('claims', claimOf(stopped, working));
      expect(body['jobs']).toMatchObject([{ queue: working }]);
      expect(requests.mock.calls.length).toBeOneOf([1, 2]);
      // The shard router tries a stopped database, which costs no time, but not one that hangs.
      expect(failedCalls() - failures).toBeLessThanOrEqual(how === 'stop' ? 2 : 0);
      const [lease] = body['jobs'] as Lease[];
      const report = { fencing_token: lease?.fencing_token };
      expect((await post(`leases/${lease?.id}/complete`, report)).status).toBe(200);
    });

    test('the tick of a new function fires schedules and wakes workers in the other database', async () => {
      await cluster[up].pool.query(
        `update leasehold.schedules
         set decided_until = now() - interval '1 minute', next_slot_at = date_trunc('minute', now())`,
      );
      await app.backgroundDone();
      app.launched.length = 0;
      await tick(app.deps({ handlers, schema: { verified: false } }));
      expect((await get(`jobs?queue=${working}&type=${how}`))['jobs']).not.toEqual([]);
      await dispatch(app.deps({ handlers }));
      const queues = app.launched.flatMap((task) => (task.task === 'work' ? [task.queue] : []));
      expect(new Set(queues)).toEqual(new Set([working]));
    });

    test('the database is used again when it is back', async () => {
      await cluster.startAll();
      await expect.poll(() => get(`queues/${stopped}`), POLLING).toMatchObject({ name: stopped });
      expect(await get('overview')).not.toHaveProperty('databases_left_out');
      expect(await get(`jobs/${stranded}`)).toMatchObject({ id: stranded, queue: stopped });
    }, 90_000);
  });
});
