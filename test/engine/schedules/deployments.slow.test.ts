/** What a process that does not poll learns of a deployment by its real timers. */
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
async function stored(): Promise<unknown> {
  const { rows } = await db.pool.query(
    `select (select jsonb_object_agg(name, split_part(cron, ' ', 2)::int) from leasehold.schedules) as schedules,
       concurrency, timeout_seconds as seconds
     from leasehold.queues where name = 'mail'`,
  );
  return rows[0];
}

test('a process that does not poll wakes up when a killed version is gone', async () => {
  await (await start('old')).stop();
  await (await start('new')).stop();
  // What a killed process of the new version leaves behind.
  await db.pool.query(
    `insert into leasehold.processes select app, hash, 0, 'killed', now() + '2 s' from leasehold.code_versions
     where schedules ? 'added'`,
  );
  await start('old');
  await expect.poll(stored, { timeout: 20_000 }).toEqual(OLD);
});

test('a job that reaches the old queue after the move follows without a poll', async () => {
  const deploy = (queue: string) => {
    const job = defineJob({ type: 'late', queue, run: () => queue });
    return { job, jobs: leasehold({ jobs: [job], database: db.pool, logger: new RecordingLog() }) };
  };
  const [old, next] = [deploy('before'), deploy('after')];
  await (await old.jobs.start()).stop();
  const running = await next.jobs.start({ pollInterval: false });
  onTestFinished(() => running.stop());
  await next.jobs.result(await next.jobs.enqueue(next.job, undefined, { delay: '300 ms' }));
  expect(await next.jobs.result(await old.jobs.enqueue(old.job))).toBe('after');
});
