/** `onAlert` in an app: retries, deployments, full slots, and the timer. Also what a monitor sees. */
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest';

import { createCore } from '../../../functions/app/leasehold.ts';
import type { Runtime } from '../../../functions/app/leasehold.ts';
import { defineJob, LeaseholdError, PermanentError } from '../../../functions/package/index.ts';
import type { Alert, JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { createIdlePlatform } from '../../../functions/app/resident.ts';
import { wake } from '../../../shared/dispatch/dispatcher.ts';
import type { Platform } from '../../../shared/dispatch/platform.ts';
import { runTask } from '../../../shared/dispatch/tasks.ts';
import { LEASEHOLD_AUTH_SECRET, signToken } from '../../support/app.ts';
import { useDatabase } from '../../support/fixture.ts';
import { claimJob } from '../../support/sql/lease-core.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { createFunctionApp } from '../../support/function-app.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import pg from 'pg';

const db = await useDatabase({ clock: 'shared' });
let told: string[];
beforeEach(() => {
  vi.stubEnv('LEASEHOLD_AUTH_SECRET', LEASEHOLD_AUTH_SECRET);
  told = [];
});

const plain = defineJob({ type: 'plain', run: () => undefined });
const remote = defineJob({ type: 'remote' });
const dying = defineJob({
  type: 'dying',
  run: () => Promise.reject(new PermanentError('No.', { code: 'no' })),
});
const onAlert = ({ status, kind }: Alert): void => void told.push(`${status} ${kind}`);
const getOptions = () => ({
  jobs: [plain, remote, dying],
  database: db.pool,
  ...NO_GRACE,
  logger: new RecordingLog(),
});

async function work(minutes: number, ...apps: { runDue(): Promise<unknown> }[]): Promise<void> {
  for (let minute = 0; minute < minutes; minute += 1) {
    await Promise.all(apps.map((app) => app.runDue()));
    await advanceClock(db.pool, '1 min');
  }
}

function monitor(
  app: { fetch(request: Request): Promise<Response> },
  token: string,
  query = '?check=work',
) {
  const headers = { authorization: `Bearer ${token}` };
  return app.fetch(new Request(`https://app.test/leasehold/v1/ready${query}`, { headers }));
}

/** An app on a host with one alarm, which forgets all times when it fires. With `isCold`, each firing has a new process. */
function createSleeper(isCold: boolean, more = {}) {
  let alarm = 0;
  const core = createCore(
    { jobs: [plain, remote, dying], logger: new RecordingLog(), onAlert, ...more },
    { options: [], mount: undefined, getInvocation: async () => ({ runtime, platform }) },
  );
  const start = () => core.createRuntime({ env: {}, sql: db.sql });
  let runtime: Runtime = start();
  const platform: Platform = {
    ...createIdlePlatform(runtime, 'test'),
    role: 'function',
    waitUntil: db.waitUntil,
    launch: async (all) =>
      all.forEach((task) => db.waitUntil(runTask(runtime.createDeps(platform), task))),
    wakeAt: async (time) => void (alarm = Math.min(alarm, time)),
  };
  /** Fires until the alarm is off. Returns the minutes that this took, or Infinity after 20 firings. */
  const fireAll = async (): Promise<number> => {
    const from = Date.now();
    for (let firings = 0; firings < 20; firings += 1) {
      await db.backgroundDone();
      if (alarm === Infinity) return (Date.now() - from) / 60_000;
      await advanceClock(db.pool, Math.max(alarm - Date.now(), 0) + 1000);
      alarm = Infinity;
      if (isCold) runtime = start();
      await wake(await core.getDeps());
    }
    return Infinity;
  };
  return { jobs: core.jobs, fireAll, platform };
}

for (const mode of ['warm', 'cold'])
  test(
    `the timer of a ${mode} host fires for alerts, and then lets the database sleep`,
    mode === 'warm' ? { tags: 'slow' } : {},
    async () => {
      const { jobs, fireAll } = createSleeper(mode === 'cold');
      expect(await fireAll()).toBeLessThan(0.1);
      await jobs.enqueue(plain);
      expect(await fireAll()).toBeLessThan(1.5);
      await advanceClock(db.pool, '1 hour');
      const dead = await jobs.enqueue(dying);
      expect(await fireAll()).toBeLessThan(10);
      expect(told.splice(0)).toEqual(['firing dead']);
      await jobs.cancel(dead.id, { state: 'dead' });
      expect(await fireAll()).toBeLessThan(5);
      expect(told.splice(0)).toEqual(['resolved dead']);
      // No worker of this app is poked for it.
      await jobs.enqueue(remote);
      expect(await fireAll()).toBeLessThan(10);
      expect(told).toEqual(['firing no_worker']);
    },
  );

test(
  'a failing onAlert is retried in order, and only the monitor reports it',
  { tags: 'slow' },
  async () => {
    let isDown = true;
    const jobs = leasehold({
      ...getOptions(),
      onAlert: (alert) => {
        if (isDown) throw new Error('The chat is down.');
        onAlert(alert);
      },
    });
    const { id } = await jobs.enqueue(dying);
    await work(2, jobs);
    await jobs.cancel(id, { state: 'dead' });
    await work(10, jobs);
    expect(await (await monitor(jobs, await signToken('read'))).text()).toContain(
      'leasehold.alert',
    );
    isDown = false;
    await work(8, jobs);
    expect(told).toEqual(['firing dead', 'resolved dead']);
  },
);

test(
  'a rolling deploy tells each change once, and code without onAlert never checks',
  { tags: 'slow' },
  async () => {
    const old = leasehold(getOptions());
    const deploy = () => leasehold({ ...getOptions(), onAlert });
    const { id } = await old.enqueue(dying);
    await work(2, old);
    expect((await db.pool.query('table leasehold.alerts')).rows).toEqual([]);
    await work(2, old, deploy(), deploy());
    await old.cancel(id, { state: 'dead' });
    await work(4, old, deploy(), deploy());
    expect(told).toEqual(['firing dead', 'resolved dead']);
  },
);

test('in a process, an alert needs no free slot', { tags: 'slow' }, async () => {
  const [started, ended] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const long = defineJob({
    type: 'long',
    lease: '10 min',
    run: () => {
      started.resolve();
      return ended.promise;
    },
  });
  const jobs = leasehold({ ...getOptions(), jobs: [long], maxConcurrency: 1, onAlert });
  await jobs.enqueue([long.job(), long.job()]);
  const running = await jobs.start();
  try {
    await started.promise;
    await advanceClock(db.pool, '5 min');
    await expect.poll(() => jobs.queues.count('leasehold.alert')).toMatchObject({ queued: 1 });
    await advanceClock(db.pool, '11 s');
    await expect.poll(() => told).toEqual(['firing late']);
  } finally {
    ended.resolve();
    await running.stop();
  }
});

test('in a function, an alert needs no free slot', async () => {
  const web = leasehold({ ...getOptions(), environment: 'production' });
  await web.enqueue(dying);
  await web.runDue();
  await web.enqueue(plain);
  await claimJob(db.sql, 'plain', 'busy', 600);
  const beside: unknown[] = [];
  const count = async () => beside.push(await web.queues.count('plain'));
  await createSleeper(false, { maxConcurrency: 1, onAlert: count }).fireAll();
  expect(beside).toMatchObject([{ running: 1 }]);
});

test('a monitor learns only the names that its token allows, and a stranger causes no query', async () => {
  const jobs = leasehold(getOptions());
  await jobs.enqueue(plain);
  await advanceClock(db.pool, '5 min');
  const connect = vi.spyOn(db.pool, 'connect');
  expect((await monitor(jobs, 'forged')).status).toBe(401);
  expect(connect).not.toHaveBeenCalled();
  const token = await signToken('read', { queues: ['monitor'] });
  expect(await (await monitor(jobs, token)).json()).toMatchObject({
    status: 503,
    code: 'work_stalled',
    detail: 'Work is stalled.',
  });
  expect(connect).toHaveBeenCalled();
  expect((await monitor(jobs, token, '')).status).toBe(200);
});

test('the cron route fails while the database is down', { tags: 'slow' }, async () => {
  vi.stubEnv('CRON_SECRET', 'secret');
  const { jobs, idle } = createFunctionApp(getOptions());
  const callCron = async (): Promise<number> => {
    const headers = { authorization: 'Bearer secret' };
    const { status } = await jobs.fetch(
      new Request('https://app.test/leasehold/cron', { headers }),
    );
    await idle();
    return status;
  };
  expect(await callCron()).toBe(202);
  const connect = vi
    .spyOn(db.pool, 'connect')
    .mockRejectedValue(new Error('The database is down.'));
  expect(await callCron()).toBe(503);
  connect.mockRestore();
  expect(await callCron()).toBe(202);
});

test(
  'an alert that is put off without an error fails the monitor, and shows in the log',
  { tags: 'slow' },
  async () => {
    const options = getOptions();
    const jobs = leasehold({
      ...options,
      onAlert: (_, ctx) => (ctx as JobContext).sleep('quiet hours', '10 min'),
    });
    const getStatus = async () => (await monitor(jobs, await signToken('read'))).status;
    await jobs.enqueue(dying);
    await work(1, jobs);
    expect(await getStatus()).toBe(200);
    await work(4, jobs);
    expect(await getStatus()).toBe(503);
    expect(options.logger.text).toMatch(
      /not_ready.*An alert in the queue \S+ has not been delivered/,
    );
    await work(9, jobs);
    expect(await getStatus()).toBe(200);
  },
);

test('one failed enqueue wakes a sleeping host, which reports the outage and then sleeps again', async () => {
  const { jobs, fireAll } = createSleeper(false);
  await fireAll();
  const query = db.sql.query.bind(db.sql);
  const full = new LeaseholdError('database_unavailable', 'Full.', { sqlState: '53100' });
  const failing = vi
    .spyOn(db.sql, 'query')
    .mockImplementation((text, ...rest) =>
      told.length === 0 && /enqueue|check_writes/.test(text)
        ? Promise.reject(full)
        : query(text, ...rest),
    );
  await expect(jobs.enqueue(plain)).rejects.toBe(full);
  const minutes = await fireAll();
  failing.mockRestore();
  expect(minutes).toBeLessThan(6);
  expect(told).toEqual(['firing database', 'resolved database']);
});

test('commits share only an alarm that the timer has confirmed', async () => {
  const { jobs, fireAll, platform } = createSleeper(false);
  await fireAll();
  const wakeAt = vi.spyOn(platform, 'wakeAt').mockRejectedValue(new Error('The timer is down.'));
  await jobs.enqueue(remote);
  await fireAll();
  wakeAt.mockReset();
  for (let job = 0; job < 3; job += 1) {
    await advanceClock(db.pool, '2 s');
    await jobs.enqueue(remote);
  }
  expect(wakeAt).toHaveBeenCalledOnce();
});

for (const mode of ['warm', 'cold'])
  test(
    `a ${mode} host sleeps until an expected success is missing`,
    mode === 'cold' ? { tags: 'slow' } : {},
    async () => {
      const report = defineJob({
        type: 'report',
        expectSuccessEvery: '31 days',
        run: () => undefined,
      });
      const { jobs, fireAll } = createSleeper(mode === 'cold', { jobs: [report] });
      expect((await fireAll()) / 1440).toBeCloseTo(31, 1);
      expect(told.splice(0)).toEqual(['firing no_success']);
      await jobs.enqueue(report);
      expect((await fireAll()) / 1440).toBeCloseTo(31, 1);
      expect(told).toEqual(['resolved no_success', 'firing no_success']);
    },
  );

test('a success that the code no longer expects is not missed', { tags: 'slow' }, async () => {
  const report = defineJob({ type: 'report', expectSuccessEvery: '8 min', run: () => undefined });
  await work(1, leasehold({ ...getOptions(), jobs: [report], onAlert }));
  await work(11, leasehold({ ...getOptions(), onAlert }));
  expect(told).toEqual([]);
});

test('an alert has the facts of each queue, and stores no step or code', async () => {
  const alerts: Alert[] = [];
  const list = ['a', 'b'].map((type) =>
    defineJob({
      type,
      run: (_, ctx) =>
        ctx.step(`call ${type}`, () =>
          Promise.reject(new PermanentError('No.', { code: `bad_${type}` })),
        ),
    }),
  );
  const options = { ...getOptions(), jobs: list, version: 'v42' };
  const jobs = leasehold(options);
  for (const job of list) await jobs.enqueue(job);
  await work(1, jobs);
  await work(2, leasehold({ ...options, onAlert: (alert) => alerts.push(alert) }));
  expect(alerts).toMatchObject([
    {
      severity: 'warning',
      message: '1 job is dead in a.\n1 job is dead in b.',
      problems: list.map(({ type }) => ({
        type,
        step: `call ${type}`,
        errorCode: `bad_${type}`,
        version: 'v42',
        count: 1,
      })),
    },
  ]);
  expect(JSON.stringify((await db.pool.query('table leasehold.alerts')).rows)).not.toMatch(
    /call|bad_/,
  );
});

test('an alert arrives although the host starts no worker', async () => {
  const { jobs, fireAll, platform } = createSleeper(false);
  Object.assign(platform, { launch: () => Promise.reject(new Error('Access denied.')) });
  await jobs.enqueue(plain);
  for (let round = 0; round < 20 && told.length === 0; round += 1) await fireAll();
  expect(told).toEqual(['firing no_worker']);
});

test(
  'a read-only database fails the monitor, and has recovered only after a write',
  { tags: 'slow' },
  async () => {
    let mode = 'on';
    const database = new pg.Pool({ connectionString: db.pgUrl, maxUses: 1 });
    database.on(
      'connect',
      (client) => void client.query(`set default_transaction_read_only = ${mode}`),
    );
    const options = { ...getOptions(), database };
    const jobs = leasehold(options);
    const token = await signToken('read');
    onTestFinished(() => database.end());
    expect(await (await monitor(jobs, token)).json()).toMatchObject({
      status: 503,
      detail: expect.stringContaining('read-only') as string,
    });
    expect((await monitor(jobs, token, '')).status).toBe(200);
    expect(options.logger.events).toContain('database_unavailable');
    expect(options.logger.events).not.toContain('database_recovered');
    mode = 'off';
    expect((await monitor(jobs, token)).status).toBe(200);
    await jobs.enqueue(plain);
    expect(options.logger.events).toContain('database_recovered');
  },
);

test('a pool that is used up is critical, although no job is due', { tags: 'slow' }, async () => {
  const database = new pg.Pool({
    connectionString: db.pgUrl,
    max: 1,
    connectionTimeoutMillis: 1000,
  });
  const alerts: Alert[] = [];
  const options = { ...getOptions(), database };
  const running = await leasehold({ ...options, onAlert: (alert) => alerts.push(alert) }).start({
    pollInterval: '100 ms',
  });
  // The worker's first statements may keep the connection for longer than the pool waits.
  const held = await vi.waitFor(() => database.connect(), 20_000);
  const connect = vi.spyOn(database, 'connect');
  try {
    for (let minute = 0; minute < 4; minute += 1) {
      connect.mockClear();
      await expect
        .poll(() => connect.mock.settledResults.some(({ type }) => type === 'rejected'), {
          timeout: 20_000,
        })
        .toBe(true);
      await advanceClock(db.pool, '1 min');
    }
    await expect
      .poll(() => alerts, { timeout: 20_000 })
      .toMatchObject([
        { severity: 'critical', message: expect.stringContaining('no free connection') as string },
      ]);
  } finally {
    held.release();
    await running.stop();
    await database.end();
  }
});
