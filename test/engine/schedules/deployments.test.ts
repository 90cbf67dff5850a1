/** Two versions of an app at once: rolling deployments and rollbacks. */
import { expect, onTestFinished, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { FAR_DAY } from './support/far-day.ts';

const db = await useDatabase({ clock: 'running' });

const cron = (type: string, hour: number) =>
  defineJob({ type, cron: `0 ${hour} ${FAR_DAY} *`, run: () => undefined });
const mail = defineJob({ type: 'mail' });
const VERSIONS = {
  old: {
    jobs: [cron('changed', 1), cron('removed', 1), mail],
    queues: { mail: { concurrency: 10 } },
  },
  new: {
    jobs: [cron('changed', 2), cron('added', 2), mail],
    queues: { mail: { concurrency: 2, timeout: '1 h' } },
  },
} as const;
const OLD = { schedules: { changed: 1, removed: 1 }, concurrency: 10, seconds: 900 };
const NEW = { schedules: { changed: 2, added: 2 }, concurrency: 2, seconds: 3600 };
const BOTH = { ...NEW, schedules: { ...NEW.schedules, removed: 1 } };

test(
  'an old process that restarts during a deployment undoes nothing',
  { tags: 'slow' },
  async () => {
    const [first, second] = [await start('old'), await start('old')];
    await start('new');
    expect(await stored()).toEqual(BOTH);
    await first.stop();
    const restarted = await start('old');
    expect(await stored()).toEqual(BOTH);
    await second.stop();
    expect(await stored()).toEqual(BOTH);
    await restarted.stop();
    expect(await stored()).toEqual(NEW);
    await start('old');
    expect(await stored()).toEqual(NEW);
  },
);

test('a function that names the build it replaces ends that build at once, and no other', async () => {
  const report = (build: number, concurrency: number, replaces?: number) =>
    db.pool.query(
      `select from leasehold.resolve_declarations('shop', '{}', $1, '', 180, p_build => $2, p_replaces => $3)`,
      [{ mail: { concurrency } }, build, replaces],
    );
  const getLimit = async () => (await stored()).concurrency;
  await report(1, 10);
  await report(2, 2, 1);
  await report(1, 10);
  expect(await getLimit()).toBe(2);
  await report(1, 10, 3);
  expect(await getLimit()).toBe(2);
  await report(1, 10, 2);
  expect(await getLimit()).toBe(10);
});

test('a rollback takes effect when the last new process stops, and so does the next try', async () => {
  await (await start('old')).stop();
  const bad = await start('new');
  const old = await start('old');
  expect(await stored()).toEqual(NEW);
  await bad.stop();
  expect(await stored()).toEqual(OLD);
  await old.stop();
  expect(await stored()).toEqual(OLD);
  await start('new');
  expect(await stored()).toEqual(NEW);
});

test(
  'without a name, the newer version wins too, and nothing is removed',
  { tags: 'slow' },
  async () => {
    await (await start('old', {})).stop();
    const newer = await start('new', {});
    await start('old', {});
    expect(await stored()).toEqual(BOTH);
    await newer.stop();
    expect(await stored()).toEqual({
      ...OLD,
      schedules: { ...OLD.schedules, added: 2 },
      seconds: 3600,
    });
  },
);

test('a limit stays while another app declares it', async () => {
  await start('new', { name: 'office' });
  await (await start('new')).stop();
  await start('old');
  expect(await stored()).toMatchObject({ seconds: 3600 });
});

test('apps that do not disagree ask for no extra pass, so the database can sleep', async () => {
  const recheck = async (app: string | null, queues: object) =>
    (
      await db.pool.query<{ recheck_ms: number | null }>(
        `select recheck_ms from leasehold.resolve_declarations($1, '{}', $2, '', 180)`,
        [app, queues],
      )
    ).rows[0]?.recheck_ms;
  for (const app of ['shop', 'shop', 'office', null])
    expect(await recheck(app, { mail: { concurrency: 1 } })).toBeNull();
  expect(await recheck(null, { pdf: { concurrency: 1 } })).toBeNull();
  expect(await recheck(null, { mail: { concurrency: 1 } })).toBeNull();
});

test.each([{ name: 'shop' }, {}])(
  'waiting jobs follow their type to a new queue, in the app %j',
  { tags: 'slow' },
  async (app) => {
    const deploy = (queue: string, name = app) => {
      const job = defineJob({ type: 'report', queue, run: () => queue });
      const jobs = leasehold({
        jobs: [job],
        ...name,
        database: db.pool,
        logger: new RecordingLog(),
      });
      return { job, jobs, start: () => jobs.start({ pollInterval: false }) };
    };
    const [old, next] = [deploy('slow'), deploy('fast')];
    const oldProcess = await old.start();
    const added = await old.jobs.enqueue(old.job, undefined, { delay: '1 h' });
    const findQueue = async () => (await next.jobs.get(added))?.queue;
    await (await next.start()).stop();
    expect(await findQueue()).toBe('slow');
    await oldProcess.stop();
    await (await deploy('theirs', { name: 'office' }).start()).stop();
    expect(await findQueue()).toBe('slow');

    await next.jobs.reschedule(added.id, { delay: '0 s' });
    const running = await next.start();
    onTestFinished(() => running.stop());
    expect(await next.jobs.result(added)).toBe('fast');
  },
);

async function start(version: keyof typeof VERSIONS, app: { name?: string } = { name: 'shop' }) {
  const jobs = leasehold({
    ...VERSIONS[version],
    ...app,
    database: db.pool,
    logger: new RecordingLog(),
  });
  const running = await jobs.start({ pollInterval: false });
  onTestFinished(() => running.stop());
  return running;
}

/** The hour of each schedule, and the limits of the queue. */
async function stored(): Promise<{ concurrency: number }> {
  const { rows } = await db.pool.query(
    `select (select jsonb_object_agg(name, split_part(cron, ' ', 2)::int) from leasehold.schedules) as schedules,
       concurrency, timeout_seconds as seconds
     from leasehold.queues where name = 'mail'`,
  );
  return rows[0] as { concurrency: number };
}

test(
  'a process that does not poll wakes up when a killed version is gone',
  { tags: 'slow' },
  async () => {
    await (await start('old')).stop();
    await (await start('new')).stop();
    // What a killed process of the new version leaves behind.
    await db.pool.query(
      `insert into leasehold.processes select app, hash, 0, 'killed', now() + '2 s' from leasehold.code_versions
     where schedules ? 'added'`,
    );
    await start('old');
    await expect.poll(stored, { timeout: 20_000 }).toEqual(OLD);
  },
);

test(
  'a job that reaches the old queue after the move follows without a poll',
  { tags: 'slow' },
  async () => {
    const deploy = (queue: string) => {
      const job = defineJob({ type: 'late', queue, run: () => queue });
      return {
        job,
        jobs: leasehold({ jobs: [job], database: db.pool, logger: new RecordingLog() }),
      };
    };
    const [old, next] = [deploy('before'), deploy('after')];
    await (await old.jobs.start()).stop();
    const running = await next.jobs.start({ pollInterval: false });
    onTestFinished(() => running.stop());
    await next.jobs.result(await next.jobs.enqueue(next.job, undefined, { delay: '300 ms' }));
    expect(await next.jobs.result(await old.jobs.enqueue(old.job))).toBe('after');
  },
);
