import { QueueClient } from '@vercel/queue';
import { afterAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import type { Finding } from '../../../infra/cli/doctor/finding.ts';
import { checkService } from '../../../infra/cli/doctor/service.ts';
import type { App } from '../package/support/app.ts';
import { breaksInvariant } from '../../support/audit.ts';
import { addJob } from '../../support/sql/lease-core.ts';
import { createTestDatabase } from '../../support/database.ts';
import { acceptanceSuite, expectNoTenants, many, SLOTS } from './suite.ts';
import { POLLING } from '../support/deploy.ts';
import { addJobs } from '../support/host.ts';
import { vercelHost } from '../support/vercel/host.ts';
import { OIDC_TOKEN, type Vercel } from '../support/vercel/vercel.ts';

const PRERENDERED = {
  'app/built/layout.js': `export default ({ children }) => <html><body>{children}</body></html>;`,
  'app/built/page.js': `import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/next';
export default async function Page() {
  const job = defineJob({ type: 'built', run: () => {} });
  const jobs = leasehold({ jobs: [job] });
  await jobs.start();
  await jobs.enqueue(job).catch((error) => console.log('enqueue: ' + error.message));
  console.log('queued: ' + (await jobs.queues.count(job)).queued);
  return null;
}`,
};
let built: { output: string; jobs: unknown[] };

/** All tests share one build, which also prerenders a page beside a waiting job. */
async function build(app: App): Promise<void> {
  const db = await createTestDatabase();
  try {
    await addJob(db.sql, { queue: 'built', type: 'built' });
    app.write(PRERENDERED);
    const output = await app.run('npx', ['next', 'build'], { DATABASE_URL: db.pgUrl });
    const { rows } = await db.pool.query(
      'select s.attempt from leasehold.jobs j left join leasehold.job_state s on s.job_id = j.id',
    );
    built = { output, jobs: rows };
  } finally {
    await db.drop();
  }
}

const withQueues = acceptanceSuite(vercelHost('queues', undefined, build));
const withCron = acceptanceSuite(vercelHost('cron', undefined, build));

test('a page that next build prerenders adds and claims nothing, and learns why', () => {
  expect(built.output).toContain('enqueue: A build cannot add, change or run jobs');
  expect(built.output).toContain('queued: 1');
  expect(built.jobs).toEqual([{ attempt: 0 }]);
});

describe('with Queues', { timeout: 60_000 }, () => {
  test('a new deployment takes over the timer and the crons, with no request and no cron', async () => {
    const variables = { LEASEHOLD_SAFETY_SWEEP_MINUTES: '10080' };
    const shop = await withQueues.deploy({ variables, options: { version: 'old' } });
    const { vercel } = shop.host;
    // This sweep comes every fifth day, and its message up to 2 s early. A far timer is cut to six days, which on every
    // fifth date is the time of the sweep after that.
    const sweepMs = 5 * 86_400_000;
    const isSweep = ({ runAt }: { runAt: number }) =>
      (runAt + 5000) % sweepMs < 10_000 && runAt <= Date.now() + sweepMs;
    await shop.add({ type: 'email.send', name: 'later', ms: 0, options: { delay: '10 min' } });
    await expect.poll(() => vercel.isIdle(), POLLING).toBe(true);
    const old = vercel.queues.delayed();
    expect(old.filter(isSweep)).toHaveLength(1);

    const settings = { cron: '0 4 1 1 *', options: { version: 'new' } };
    const id = vercel.deploy({ SHOP_SETTINGS: JSON.stringify(settings) });
    await shop.select(`select test_clock.advance('10 min')`);
    for (const message of old) await vercel.queues.deliver(message);
    await shop.finish();
    await expect.poll(() => vercel.isIdle(), POLLING).toBe(true);
    expect(await shop.select('select owner from leasehold.attempts')).toEqual([
      expect.stringMatching(/^vercel.*new/),
    ]);
    expect(await shop.select('select cron from leasehold.schedules')).toEqual([settings.cron]);
    expect(vercel.queues.delayed().filter(({ deployment }) => deployment !== id)).toEqual([]);
    expect(vercel.queues.delayed().filter(isSweep)).toHaveLength(1);
  });

  test('for a delay of a month, the timer fires within the 7 days that Vercel keeps a message', async () => {
    const shop = await withQueues.deploy({ cron: '0 0 29 2 *' });
    const { vercel } = shop.host;
    await shop.add({ type: 'email.send', name: 'later', options: { delay: '720 h' } });
    await expect.poll(() => vercel.isIdle(), POLLING).toBe(true);
    expect(vercel.output()).not.toContain('wake_failed');
    const days = vercel.queues.delayed().map(({ delaySeconds }) => delaySeconds / 86_400);
    expect(days.filter((count) => count > 4.9)).toHaveLength(1);
  });
});

describe('after a deploy', { timeout: 150_000 }, () => {
  const OLD = { options: { version: 'old' }, maxConcurrency: 6 };
  const NEW = { SHOP_SETTINGS: JSON.stringify({ ...OLD, options: { version: 'new' } }) };
  const CHANGED = { ...NEW, CRON_SECRET: 'a-new-secret-for-the-suite' };
  let deploys = 0;

  /** Each test gets a project of its own, because it leaves other deployments behind. */
  const start = (deploy = withQueues, options = {}) =>
    deploy.deploy({
      ...OLD,
      options: { ...OLD.options, ...options },
      variables: { TEST: String((deploys += 1)) },
    });
  type Shop = Awaited<ReturnType<typeof start>>;
  const untilIdle = ({ host }: Shop) => expect.poll(() => host.vercel.isIdle(), POLLING).toBe(true);
  const getVersions = (shop: Shop) =>
    shop.select(
      `select substring(owner from 'old|new') from leasehold.attempts order by started_at`,
    );

  /**
   * Leaves the current deployment with nothing but a timer for a job. Returns a function that lets that timer fire, and checks
   * that only the given deployment goes on.
   */
  async function addTimer(shop: Shop): Promise<(current: string) => Promise<void>> {
    const { queues } = shop.host.vercel;
    await shop.add({ type: 'email.send', name: 'later', ms: 0, options: { delay: '10 min' } });
    await untilIdle(shop);
    const timers = queues.delayed().filter(({ delaySeconds }) => Math.abs(delaySeconds - 600) < 60);
    return async (current) => {
      const before = queues.sent.length;
      await shop.select(`select test_clock.advance('10 min')`);
      for (const message of timers) await queues.deliver(message);
      await shop.finish();
      await untilIdle(shop);
      expect(queues.delayed().map(({ deployment }) => deployment)).toContain(current);
      expect(queues.sent.slice(before).filter(({ deployment }) => deployment !== current)).toEqual(
        [],
      );
    };
  }

  /** Returns what `doctor` says about the cron route. It finds Vercel's domains in the emulators. */
  async function checkRoute({ host }: Shop): Promise<Finding | undefined> {
    const fetchDirectly = fetch;
    const spy = vi
      .spyOn(globalThis, 'fetch')
      .mockImplementation((url, init) =>
        fetchDirectly((url as string).replace('https://app.vercel.app', host.url), init),
      );
    const connection = { url: `${host.url}/leasehold`, token: undefined, isLocal: false };
    const findings = await checkService(connection, Date.now).finally(() => spy.mockRestore());
    return findings.find(({ check }) => check === 'service.cron');
  }

  test.for([
    ['Queues', withQueues, NEW],
    ['Queues and a changed secret', withQueues, CHANGED],
    ['a cron and a changed secret', withCron, CHANGED],
  ] as const)('with %s, old code starts no job of a backlog after 30 s', async ([, form, env]) => {
    const shop = await start(form);
    // The dispatcher starts the first kind. Each job of the other kinds starts its successor itself.
    const work = { ms: 1000, options: { maxAttempts: 1 } };
    await shop.add(
      { type: 'list.import', name: 'chain', count: 34, ...work },
      ...many(35, { type: 'email.send', name: 'keyed', ...work, options: { orderingKey: 'one' } }),
      ...many(100, { type: 'image.resize', name: 'plain', ...work }),
    );
    await shop.observer.started('chain', 2);
    shop.host.vercel.deploy(env);
    const deployedAt = new Date();
    // Vercel calls the cron once a minute.
    const cron = form === withCron && setInterval(() => void shop.host.vercel.cron(), 60_000);
    const left = 'select count(*)::int from leasehold.job_state';
    await expect
      .poll(() => shop.select(left), { timeout: 130_000 })
      .toEqual([0])
      .finally(() => clearInterval(cron || undefined));

    const late = `select distinct substring(owner from 'old|new') from leasehold.attempts
      where started_at > $1::timestamptz + interval '30 s'`;
    expect(await shop.select(late, deployedAt)).toEqual(['new']);
    expect(shop.observer.runs()).toHaveLength(35 + 35 + 100);
    expect(shop.host.output()).not.toContain('hand_over_failed');
  });

  test('a job that an old browser tab adds through the old deployment runs with the new code', async () => {
    const shop = await start();
    await untilIdle(shop);
    shop.host.vercel.deploy(NEW);
    // The old deployment forgets that it was current, as it does after a few seconds.
    await shop.host.vercel.crash();
    const order = { type: 'email.send', name: 'mail', ms: 0 } as const;
    await addJobs(shop.host, [order], { 'x-deployment-id': 'dpl-1' });
    await shop.finish();
    expect(await getVersions(shop)).toEqual(['new']);
  });

  test.for([
    ['the same', NEW, false],
    ['a changed', CHANGED, false],
    ['a changed', CHANGED, true],
  ] as const)(
    'with %s secret, the timer moves to the new deployment, and back after a rollback (%#)',
    async ([, env, hasRequest]) => {
      const shop = await start();
      const { vercel } = shop.host;
      const fire = await addTimer(shop);
      vercel.deploy(env);
      if (hasRequest) await shop.host.fireCron();
      await fire('dpl-2');

      const fireAgain = await addTimer(shop);
      vercel.rollBack('dpl-1');
      await fireAgain('dpl-1');
      expect(await getVersions(shop)).toEqual(['new', 'old']);
      expect(vercel.output()).not.toContain('hand_over_failed');
      expect(await checkRoute(shop)).toMatchObject({ status: 'ok' });
    },
  );

  const removeSecret = (vercel: Vercel) => vercel.deploy({ ...NEW, CRON_SECRET: '' });
  const redirect = (vercel: Vercel) => vercel.deploy(NEW) && vercel.redirect('/leasehold/cron');
  test.for([
    ['the secret is removed', removeSecret, false, 401],
    ['the secret is removed, and the app gets a request', removeSecret, true, 401],
    ['middleware redirects the cron route', redirect, false, 307],
  ] as const)(
    'if %s, the old deployment keeps its timer, and the log and doctor say so',
    async ([, deploy, hasRequest, status]) => {
      const shop = await start();
      const fire = await addTimer(shop);
      deploy(shop.host.vercel);
      if (hasRequest) await shop.host.fireCron();
      await fire('dpl-1');
      expect(await getVersions(shop)).toEqual(['old']);
      expect(shop.host.output()).toMatch(new RegExp(`hand_over_failed.*${status}.*old code`));
      const finding = await checkRoute(shop);
      expect(finding?.status).toBe('warn');
      expect(finding?.found).toContain('keeps running its old code');
    },
  );

  test('an app whose url names another project with the same secret keeps its jobs and timers', async () => {
    const other = await withCron.deploy({ variables: { VERCEL_DEPLOYMENT_ID: 'dpl-other' } });
    const shop = await start(withQueues, { url: other.host.url });
    const fire = await addTimer(shop);
    await fire('dpl-1');
    await shop.add({ type: 'email.send', name: 'now', ms: 0 });
    await shop.finish();
    expect(shop.host.output()).toMatch(/hand_over_failed.*421/);
    expect((await checkRoute(shop))?.found).toContain('which is another deployment');
  });

  test('a stranger who lacks the secret starts nothing, whichever project it names', async () => {
    const shop = await start();
    await untilIdle(shop);
    const before = shop.proxy.statements.length;
    for (const series of ['', 'undefined production', 'prj_guess production']) {
      const init = { method: 'POST', headers: { 'leasehold-series': series } };
      expect((await fetch(`${shop.host.url}/leasehold/cron`, init)).status).toBe(401);
    }
    await untilIdle(shop);
    expect(shop.proxy.statements).toHaveLength(before);
  });
});

describe('with only a cron', { timeout: 90_000 }, () => {
  test('a backlog outlasts its functions and their chain of requests, and loses no attempt', async () => {
    // Only Vercel's context tells the app its time.
    const variables = { MAX_DURATION: '10' };
    const shop = await withCron.deploy({ maxConcurrency: 2, variables });
    const { observer, host } = shop;
    await shop.add({ type: 'email.send', name: 'endless', options: { maxAttempts: 1 } });
    const job = {
      type: 'image.resize',
      name: 'image',
      ms: 1000,
      options: { maxAttempts: 1 },
    } as const;
    await shop.add(...many(60, job));
    await expect.poll(() => host.vercel.counts.loops, { timeout: 45_000 }).toBeGreaterThan(0);
    await observer.started('image', observer.runs('image').length + 1);
    // The function has stopped and reported the endless job itself.
    const errors = `select error ->> 'code' from leasehold.attempts where error is not null`;
    await expect.poll(() => shop.select(errors), POLLING).toEqual(['run_deadline_exceeded']);

    breaksInvariant('accepted_is_kept');
    await shop.select('delete from leasehold.job_state where lane = 3');
    await expect.poll(() => host.vercel.isIdle(), POLLING).toBe(true);
    expect(await shop.select('select count(*)::int from leasehold.job_state')).toEqual([1]);
    expect(observer.runs('image').filter(({ state }) => state !== 'done')).toEqual([]);
    for (const { timeLeftMs } of observer.runs()) expect(timeLeftMs).toBeLessThan(10_000);
  });

  test('without CRON_SECRET, jobs run in the request that adds them, and the log says so once', async () => {
    const shop = await withCron.deploy({ maxConcurrency: SLOTS, variables: { CRON_SECRET: '' } });
    const { vercel } = shop.host;
    const before = vercel.counts.invocations;
    await expectNoTenants(shop, shop.host.url);
    await shop.add({ type: 'list.import', name: 'list', ms: 0, count: 2 });
    await shop.add({ type: 'email.send', name: 'retried', ms: 0, failures: 1 });
    await shop.finish();
    expect(shop.observer.runs()).toHaveLength(8 + 3 + 2);
    expect(vercel.counts.invocations - before).toBe(6);
    expect(vercel.output().match(/Set CRON_SECRET/g)).toHaveLength(1);
  });

  test('a protected preview runs its jobs itself, and with the bypass in functions of their own', async () => {
    const shop = await withCron.deploy({ variables: { VERCEL_ENV: 'preview' } });
    const { vercel } = shop.host;
    const countInvocations = async (): Promise<number> => {
      await expect.poll(() => vercel.isIdle(), POLLING).toBe(true);
      const before = vercel.counts.invocations;
      await shop.add({ type: 'email.send', name: 'mail', ms: 0 });
      await shop.finish();
      return vercel.counts.invocations - before;
    };
    expect(await countInvocations()).toBe(1);
    expect(vercel.output()).toMatch(/self_call_failed.*dpl-1.*401/);
    vercel.deploy({ VERCEL_AUTOMATION_BYPASS_SECRET: 'bypass' });
    expect(await countInvocations()).toBe(2);
  });
});

describe('the emulator enforces the limits of Vercel', async () => {
  const installation = await vercelHost('cron', undefined, build).install();
  afterAll(() => installation.remove());

  async function startProbe(variables = {}) {
    const settings = { databaseUrl: 'postgres://unused', observerUrl: '', variables };
    const { vercel, ...deployment } = await installation.start(settings);
    onTestFinished(() => deployment.stop());
    const probe = async (order: object): Promise<string> =>
      (await fetch(`${vercel.url}/probe`, { method: 'POST', body: JSON.stringify(order) })).text();
    return { vercel, probe };
  }

  test('a function is frozen after its response, unless it uses after()', async () => {
    const { vercel, probe } = await startProbe();
    await probe({ log: 'kept alive', ms: 50, inAfter: true });
    await vi.waitFor(() => expect(vercel.output()).toContain('kept alive'), POLLING);
    await probe({ log: 'thawed', ms: 1000 });
    await new Promise((resolve) => setTimeout(resolve, 1500));
    expect(vercel.output()).not.toContain('thawed');
    await probe({ log: '', ms: 50, inAfter: true });
    await vi.waitFor(() => expect(vercel.output()).toContain('thawed'), POLLING);
  });

  test('a function is killed at its maxDuration', async () => {
    const { vercel, probe } = await startProbe({ MAX_DURATION: '3' });
    await probe({ log: 'too late', ms: 60_000, inAfter: true });
    await vi.waitFor(() => expect(vercel.counts).toMatchObject({ timeouts: 1, open: 0 }), POLLING);
  });

  test('requests of the app to itself meet the protections against loops and strangers', async () => {
    const { vercel, probe } = await startProbe();
    expect(await probe({ host: 'app.vercel.app' })).toBe('200 200 200 508');
    expect(await probe({ host: 'dpl-1.vercel.app' })).toBe('401');
    expect((await fetch(`${vercel.url}/leasehold/queue`, { method: 'POST' })).status).toBe(404);
  });

  test('Queues reject a delay beyond 7 days, drop a repeated key, and deliver until acknowledged', async () => {
    const { vercel } = await startProbe();
    const { send, sendBatch } = new QueueClient({
      region: 'iad1',
      deploymentId: 'gone',
      token: OIDC_TOKEN,
      headers: { 'x-forwarded-host': 'iad1.vercel-queue.com' },
      resolveBaseUrl: () => new URL(vercel.url),
    });
    const tooLate = { delaySeconds: 604_801, retentionSeconds: 604_801 };
    await expect(send('leasehold', {}, tooLate)).rejects.toThrow('Out of range');
    const message = { payload: { n: 1 }, idempotencyKey: 'one', delaySeconds: 60 };
    await sendBatch('leasehold', [message, message]);
    expect(vercel.queues.delayed()).toMatchObject([{ body: '{"n":1}', delaySeconds: 60 }]);
    await send('leasehold', {});
    await vi.waitFor(() => expect(vercel.queues.deliveries()).toBeGreaterThan(1), POLLING);
  });
});
