import { setTimeout as pause } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { backlogTest, neighboursTest } from './events-suite.ts';
import { acceptanceSuite, countDeploys, many } from './suite.ts';
import { cloudflare } from '../support/cloudflare/host.ts';
import { POLLING, type Shop } from '../support/deploy.ts';
import { startMeter } from '../support/host.ts';
import { useReceiver } from '../support/receiver.ts';

const { deploy } = acceptanceSuite(cloudflare);
const settings = { longTimeout: '840 s' } as const;
/** Such jobs fall due together, so they share runners. */
const LATER = { delay: '500 ms' } as const;

test.for([
  ['a poke', { timedWakes: false }],
  ['the cron', { timedWakes: false, insertPokes: false }],
] as const)(
  'a POST adds a job, and %s alone runs it',
  { timeout: 60_000 },
  async ([by, switches]) => {
    const shop = await deploy({ options: { use: [{ switches }] } });
    await shop.add({ type: 'email.send', name: 'first', ms: 0 });
    let beforeCron: unknown[] = [];
    if (by === 'the cron') {
      await pause(1000);
      beforeCron = await shop.select('select 1 from leasehold.attempts');
      await shop.host.fireCron();
    }
    await shop.finish();
    expect(beforeCron).toEqual([]);
    expect(await shop.select('select 1 from leasehold.attempts')).toHaveLength(1);
  },
);

describe('within the limits of the free plan', { timeout: 60_000 }, () => {
  test('a poll keeps the wake-up of a claim, and any request to Leasehold repairs the alarm', async () => {
    const shop = await deploy(settings);
    const addedAt = Date.now();
    await shop.add({ type: 'email.send', name: 'poked', ms: 0 });
    await shop.finish();
    await shop.add({ type: 'email.send', name: 'polled', ms: 0, options: { delay: '100 ms' } });
    await shop.finish();
    const leaseEnd = async () => Number((await shop.host.wakeUps())[0]) - addedAt;
    await expect.poll(leaseEnd, POLLING).toBeGreaterThan(30_000);
    expect(await leaseEnd()).toBeLessThan(60_000);

    const afterRequest = async (): Promise<number> => {
      await (await fetch(`${shop.host.url}/leasehold/v1/health`)).text();
      return await leaseEnd();
    };
    // If the last poll saw the second job's lease, the alarm is set to its end. After the first repair, only the kept time is left.
    await shop.host.loseWakeUps();
    await expect.poll(afterRequest, POLLING).toBeGreaterThan(30_000);
    const asked = await leaseEnd();
    expect(asked).toBeLessThan(60_000);
    await shop.host.loseWakeUps();
    await expect.poll(afterRequest, POLLING).toEqual(asked);
  });

  test('a request runs one short job itself, and gives the others to a runner', async () => {
    const shop = await deploy(settings);
    await expect.poll(() => shop.host.runners(), POLLING).toEqual([]);
    await shop.add({ type: 'email.send', name: 'alone' });
    await shop.observer.started('alone');
    expect(await shop.host.runners()).toEqual([]);
    await shop.add(...many(4, { type: 'image.resize', name: 'image' }));
    await shop.observer.started('image', 4);
    expect(await shop.host.runners()).toHaveLength(1);
    await shop.finish();
  });

  test('a request can add 40 jobs one by one', async () => {
    const shop = await deploy(settings);
    shop.observer.release();
    await addOneByOne(shop, 'steps', 40, { name: 'single', count: 3 });
    await shop.finish();
    expect(shop.observer.runs()).toHaveLength(120);
  });

  test('with LEASEHOLD_OUTPUT_INTERVAL_MS, a job that streams all the time keeps its subrequests', async () => {
    const variables = { LEASEHOLD_OUTPUT_INTERVAL_MS: '10000' };
    const shop = await deploy({ ...settings, variables });
    const [id] = await shop.add({ type: 'chat.answer', name: 'chat', ms: 0, count: 400 });
    const waits = `select 1 from leasehold.steps where name = 'ask' and state = 'done'`;
    await expect.poll(() => shop.select(waits), POLLING).toHaveLength(1);
    await shop.select(`select leasehold.signal($1, 'reply', '"yes"')`, id);
    // The job may be suspended by now. Plain SQL wakes nobody, and the cron only checks the alarm.
    await shop.api.send('POST', '/v1/wake');
    await shop.finish();
    const text = `select string_agg(value #>> '{}', '' order by position) from leasehold.output_chunks where name = 'text'`;
    expect(await shop.select(text)).toEqual([`May I? Attempt 1 ${'.'.repeat(400)}says yes.`]);
  });

  test('a chain of 40 jobs ends', async () => {
    const shop = await deploy(settings);
    await shop.add({ type: 'list.import', name: 'list', ms: 0, count: 39 });
    await shop.finish();
    expect(shop.observer.runs()).toHaveLength(40);
  });

  test('jobs that share a runner have the subrequests for their steps and their requests', async () => {
    const shop = await deploy(settings);
    shop.observer.release();
    await addOneByOne(shop, 'steps', 10, { name: 'step', count: 12, options: LATER });
    await shop.add(...many(10, { type: 'page.crawl', name: 'page', count: 4, options: LATER }));
    await shop.finish();
    expect([shop.observer.runs('step').length, shop.observer.runs('page').length]).toEqual([
      120, 40,
    ]);
  });

  test('jobs that end during an outage keep the subrequests for their reports, and run once', async () => {
    const shop = await deploy(settings);
    await shop.add(...many(5, { type: 'email.send', name: 'mail', options: LATER }));
    await shop.observer.started('mail', 5);
    const { faults } = shop.host.endpoint;
    const outage = faults.next({ kind: 'status', status: 503 }, { times: Infinity });
    shop.observer.release();
    await outage.fired;
    await pause(9000); // the length of the outage
    faults.clear();
    await shop.finish();
    expect(shop.observer.runs()).toHaveLength(5);
  });

  test('each long job has a runner and its connections, and busy runners delay no job', async () => {
    const shop = await deploy(settings);
    await addOneByOne(shop, 'crawl', 3, { name: 'site', count: 5, options: LATER });
    await shop.add(...many(17, { type: 'video.export', name: 'video' }));
    await shop.observer.started('', 3 * 5 + 17);
    await expect.poll(() => shop.host.runners(), POLLING).toHaveLength(20);
    await shop.add({ type: 'email.send', name: 'mail', ms: 0, options: LATER });
    await shop.observer.started('mail');
    const renewed = `select 1 from leasehold.job_state where queue = 'site.crawl' and heartbeat_step > 0`;
    await expect.poll(() => shop.select(renewed), POLLING).toHaveLength(3);
    await shop.finish();
    expect(shop.observer.runs().filter(({ state }) => state === 'cut')).toEqual([]);
  });

  test('a short job ends although its runner restarts, and the repeated alarm starts nothing', async () => {
    const shop = await deploy(settings);
    await shop.add(...many(3, { type: 'email.send', name: 'mail', options: LATER }));
    await shop.observer.started('mail', 3);
    await shop.host.restartRunners();
    shop.proxy.statements.length = 0;
    await expect.poll(() => shop.proxy.statements, POLLING).toContain('due_queues');
    await shop.finish();
    expect(shop.observer.runs().map(({ state }) => state)).toEqual(['done', 'done', 'done']);
  });

  test('a long job outlives the waitUntil of the request that has added it', async () => {
    const shop = await deploy({ ...settings, variables: { WAIT_UNTIL_MS: '2000' } });
    await shop.add({ type: 'video.export', name: 'long', ms: 4500 });
    const [run] = await shop.observer.started('long');
    await shop.observer.until(() => run.state !== 'running');
    expect(run.state).toBe('done');
  });
});

describe('heartbeats wait for the same connections as a job', { timeout: 60_000 }, () => {
  const paid = { options: { plan: 'paid' }, variables: { PLAN: 'paid' } } as const;
  // Six at a time, 36 requests of a second take as long as five of six seconds.
  const crawl = { type: 'page.crawl', name: 'page', options: { maxAttempts: 1 } } as const;

  test('so many parallel requests lose a short lease', async () => {
    const shop = await deploy({ ...paid, lease: '3 s' });
    await shop.add({ ...crawl, count: 36, ms: 1000 });
    await expect
      .poll(() => shop.host.output(), POLLING)
      .toMatch(/"handler_stopped".*"lease_expired"/);
  });

  test.for([
    { cure: 'five requests at once', lease: '3 s', count: 5, ms: 6000 },
    { cure: 'a lease as long as the timeout', lease: '25 s', count: 36, ms: 1000 },
  ] as const)('with $cure, the job succeeds', async ({ lease, count, ms }) => {
    const shop = await deploy({ ...paid, lease });
    await shop.add({ ...crawl, count, ms });
    await expect
      .poll(() => shop.select('select outcome from leasehold.attempts'), POLLING)
      .toEqual(['succeeded']);
  });
});

describe('many short jobs', { timeout: 120_000 }, () => {
  const backlog = (count: number, options = {}) =>
    many(count, { type: 'email.send', name: 'mail', ms: 0, options });
  const expectEachOnce = async (shop: Shop, count: number): Promise<void> => {
    await shop.finish();
    expect(await shop.select('select outcome from leasehold.attempts')).toEqual(
      Array(count).fill('succeeded'),
    );
    expect(await shop.host.violations()).toEqual([]);
  };

  test.for(['free', 'paid'])(
    'a slot is passed on within the limits of the %s plan',
    async (plan) => {
      const shop = await deploy({ options: { plan }, variables: { PLAN: plan } });
      shop.proxy.statements.length = 0;
      await shop.add(...backlog(60, { orderingKey: 'one' }));
      await expectEachOnce(shop, 60);
      expect(shop.observer.peak()).toBe(1);
      // A slot that went through the dispatcher would need one of these. A job that a busy machine slows down may.
      const detours = shop.proxy.statements.filter((name) =>
        /^(?:add_launches|wake_successors)$/.test(name),
      );
      expect(detours.length).toBeLessThan(15);
    },
  );

  test('on the free plan, each job of a chain can make seven requests', async () => {
    const shop = await deploy({});
    const options = { orderingKey: 'one' };
    await shop.add(...many(15, { type: 'page.crawl', name: 'page', ms: 0, count: 7, options }));
    await expectEachOnce(shop, 15);
    expect(shop.observer.runs()).toHaveLength(15 * 7);
  });

  test.for([
    { how: 'side by side', options: LATER },
    { how: 'in a chain', options: { orderingKey: 'one' } },
  ])('each step of workflows that run $how can make four requests', async ({ options }) => {
    const shop = await deploy({});
    const order = { type: 'order.fulfil', name: 'order', ms: 0, requests: 4, options } as const;
    await shop.add(...many(4, { ...order, parcels: 3 }), { ...order, name: 'long', parcels: 25 });
    await shop.finish();
    expect(await shop.host.violations()).toEqual([]);
    expect(shop.observer.runs()).toHaveLength(5 * 2 + (4 * 3 + 25) * 4);
  });

  test('jobsPerInvocation stays within the subrequests of the free plan', async () => {
    const shop = await deploy({ jobsPerInvocation: 20, maxConcurrency: 10 });
    await shop.add(...backlog(120));
    await expectEachOnce(shop, 120);
    expect(shop.observer.runs()).toHaveLength(120);
  });

  test('so does POST /v1/work', async () => {
    const shop = await deploy({ jobsPerInvocation: 100, isCold: true });
    await shop.select(
      `select leasehold.enqueue(leasehold.new_job_id(), 'email', 'email.send', '{"name": "mail", "ms": 0}') from generate_series(1, 60)`,
    );
    const { jobs_run } = await shop.api.call('POST', '/v1/work', { queue: 'email' });
    expect(jobs_run).toBeLessThanOrEqual(8);
    await expectEachOnce(shop, 60);
  });
});

describe('events within the limits of the free plan', { timeout: 60_000 }, () => {
  const receiver = useReceiver();
  backlogTest(deploy, receiver, 120);
  neighboursTest(deploy, receiver);
});

describe(
  'S3.3 workerd is killed around the report of a job; crash test (d)',
  { timeout: 60_000 },
  () => {
    test.for([
      { point: 'before it is sent', isCommitted: false, outcomes: ['lease_expired', 'succeeded'] },
      { point: 'after its commit', isCommitted: true, outcomes: ['succeeded'] },
    ])('$point, each run has the same key', async ({ isCommitted, outcomes }) => {
      const shop = await deploy({ lease: '2 s' });
      const { faults } = shop.host.endpoint;
      const match = /leasehold\.complete/;
      if (isCommitted) faults.next({ kind: 'drop_after_commit' }, { match });
      const held = faults.next({ kind: 'delay', ms: 60_000 }, { match });
      const [id = ''] = await shop.add({ type: 'email.send', name: 'mail', ms: 0 });
      await held.fired;
      await shop.host.kill();

      await shop.finish();
      expect(await shop.api.job(id)).toMatchObject({
        attempts: outcomes.map((outcome) => ({ outcome })),
      });
      expect(shop.observer.runs().map((run) => run.idempotencyKey)).toEqual(outcomes.map(() => id));
    });
  },
);

test('a plain job takes one invocation and no alarm, and a job with a child three and two', async () => {
  // With this lease, all jobs share the first one's watchdog, which doesn't fire during the test.
  const shop = await deploy({
    lease: '10 min',
    options: { plan: 'paid' },
    variables: { PLAN: 'paid' },
  });
  const ticked = `select leasehold.last_maintenance('tick')`;
  await expect.poll(() => shop.select(ticked), POLLING).not.toEqual([null]);
  const nextWakeUpIn = async () => Number((await shop.host.wakeUps())[0]) - Date.now();
  await expect.poll(nextWakeUpIn, POLLING).toBeGreaterThan(60_000);
  const runPlainJob = () => shop.add({ type: 'email.send', name: 'mail', ms: 0 }).then(shop.finish);
  await runPlainJob();

  // The request that adds a job is an invocation too. Each alarm is one write.
  const ofPlainJob = await startMeter(shop.host);
  await runPlainJob();
  expect(await ofPlainJob()).toMatchObject({ invocations: 1 + 1, storageWrites: 0 });

  shop.observer.reset();
  const ofParent = await startMeter(shop.host);
  await shop.add({ type: 'order.fulfil', name: 'order', count: 1 });
  shop.observer.release('order/charge');
  const suspended = `select 1 from leasehold.job_state where waits_for is not null`;
  await expect.poll(() => shop.select(suspended), POLLING).toHaveLength(1);
  await shop.finish();
  expect(await ofParent()).toMatchObject({ invocations: 1 + 3, storageWrites: 2 });
}, 60_000);

test('with a location, jobs also run on local workerd, which has no jurisdictions', async () => {
  const shop = await deploy({
    variables: { LOCATION: '{"jurisdiction":"eu","locationHint":"weur"}' },
  });
  await shop.add({ type: 'email.send', name: 'mail', options: LATER });
  await shop.observer.started('mail');
  expect(await shop.host.runners()).toContainEqual(expect.stringContaining('@eu@weur'));
  await shop.finish();
}, 60_000);

test('with a delayed job, an hour of crons sends the database nothing', async () => {
  // The shop's own cron must not be the next wake-up.
  const cron = `0 ${(new Date().getUTCHours() + 12) % 24} * * *`;
  const shop = await deploy({ cron, variables: { LEASEHOLD_SAFETY_SWEEP_MINUTES: 'off' } });
  await shop.add({ type: 'email.send', name: 'later', options: { delay: '2 h' } });
  const nextWakeUpIn = async () => Number((await shop.host.wakeUps())[0]) - Date.now();
  await expect.poll(nextWakeUpIn, POLLING).toBeGreaterThan(3_600_000);
  await expect
    .poll(() => shop.select(`select leasehold.last_maintenance('tick')`), POLLING)
    .not.toEqual([null]);

  const before = shop.host.endpoint.requests;
  for (let minute = 0; minute < 60; minute += 1) await shop.host.fireCron();
  expect(shop.host.endpoint.requests).toBe(before);
}, 60_000);

async function addOneByOne(shop: Shop, path: string, count: number, job: object): Promise<void> {
  const body = JSON.stringify(Array.from({ length: count }, () => job));
  const response = await fetch(`${shop.host.url}/${path}`, { method: 'POST', body });
  expect(await response.text()).toBe('Added.');
}

test('with the version binding, a new isolate is no deploy', { timeout: 60_000 }, async () => {
  expect(await countDeploys(await deploy({ variables: { CF_VERSION_METADATA: 'f3a1' } }))).toBe(1);
});
