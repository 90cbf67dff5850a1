/** Retention deletes nothing that a job still needs, or that a running app has asked to keep. */
import { describe, expect, test } from 'vitest';

import { defineEvent, defineJob, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { retainHourly } from '../../../shared/dispatch/maintenance.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { append, relay } from '../outbox/support/outbox.ts';

const db = await useDatabase();

const createJobs = (options) =>
  leasehold({ ...NO_GRACE, database: db.pool, logger: new RecordingLog(), ...options });
const passDays = (days) => advanceAllClocks(db.pool, `${days} days`);
const retain = (eventRetention?) =>
  retainHourly({
    sql: db.sql,
    log: new RecordingLog(),
    config: parseConfig({}, { eventRetention }),
  });
const select = async (text) =>
  (await db.pool.query({ text: `select ${text}`, rowMode: 'array' })).rows[0]?.[0];

describe('an event with a key', () => {
  const subscribed = defineEvent({ type: 'subscribed', schema: unchecked(), key: () => 'ada' });
  const trial = defineJob({
    type: 'trial',
    run: async (_job, ctx) => {
      await ctx.sleep('trial', '14 days');
      return (await ctx.waitFor(subscribed, { key: 'ada', timeout: '1 s' })) ?? 'closed';
    },
  });

  test('stays for an older job that waits for it later, and goes when that job has ended', async () => {
    const jobs = createJobs({ jobs: [trial] });
    const { id } = await jobs.enqueue(trial);
    await jobs.runDue();
    await passDays(1);
    await jobs.publish(subscribed, 'pro');
    await jobs.runDue();
    await passDays(12);
    await retain();
    await passDays(2);
    await jobs.runDue();
    expect(await jobs.get(id)).toMatchObject({ state: 'succeeded', result: 'pro' });
    await passDays(1);
    await retain();
    expect(await select('count(*)::int from leasehold.keyed_events')).toBe(0);
  });

  test('stays for a dead job that is retried on day nine, but not for more than a year', async () => {
    let isBroken = true;
    const flaky = defineJob({
      type: 'flaky',
      maxAttempts: 1,
      run: async (_job, ctx) => {
        if (isBroken) throw new Error('Not yet.');
        return (await ctx.waitFor(subscribed, { key: 'ada', timeout: '1 s' })) ?? 'closed';
      },
    });
    const jobs = createJobs({ jobs: [flaky] });
    const [{ id }] = await jobs.enqueue([flaky.job(), flaky.job()]);
    await jobs.publish(subscribed, 'pro');
    await jobs.runDue();
    await passDays(9);
    await retain();
    isBroken = false;
    await jobs.retry(id);
    await jobs.runDue();
    expect(await jobs.get(id)).toMatchObject({ state: 'succeeded', result: 'pro' });
    await passDays(357);
    await retain();
    expect(await select('count(*)::int from leasehold.keyed_events')).toBe(0);
  });

  test('is not kept for a job that was added later', async () => {
    const jobs = createJobs({ jobs: [trial] });
    await jobs.publish(subscribed, 'pro');
    await jobs.runDue();
    await passDays(8);
    await jobs.enqueue(trial);
    await retain();
    expect(await select('count(*)::int from leasehold.keyed_events')).toBe(0);
  });
});

describe('eventRetention', () => {
  const TEN_YEARS = { payloadDays: 3650, eventDays: 3650 };
  const countPayloads = () => select('count(payload)::int from leasehold.outbox_events');
  async function storeOldEvent() {
    await append(db.sql);
    await relay(db.sql, { publish: () => Promise.resolve({ outcome: 'published' }) });
    await retain(TEN_YEARS);
    await passDays(100);
  }

  test('S4.9 the longest wins, even if its app never runs the retention, or starts last after a pause', async () => {
    await storeOldEvent();
    for (let day = 0; day < 10; day += 1) {
      expect([(await retain()).ran, (await retain(TEN_YEARS)).ran]).toEqual([true, false]);
      await passDays(1);
    }
    expect(await countPayloads()).toBe(1);
  });

  test('S4.9 a shorter one applies a week after the longer one was last asked for', async () => {
    await storeOldEvent();
    const counts = [];
    for (let day = 0; day < 9; day += 1) {
      await retain();
      counts.push(await countPayloads());
      await passDays(1);
    }
    expect(counts.slice(0, 7)).toEqual([1, 1, 1, 1, 1, 1, 1]);
    expect(counts.at(-1)).toBe(0);
  });
});

describe("a queue's retention", () => {
  const run = () => undefined;
  const readDays = (queue) =>
    select(`retention_days from leasehold.queues where name = '${queue}'`);
  /** Starts a version of the app, after the one before has stopped. */
  async function deploy(options) {
    await passDays(1);
    await createJobs({ name: 'shop', ...options }).runDue();
  }

  test('stays when a deploy renames its job type, and is reset when a deploy omits it', async () => {
    const defaults = { retention: '365 days' };
    await deploy({ jobs: [defineJob({ type: 'old', run })], defaults });
    await deploy({ jobs: [defineJob({ type: 'new', run })], defaults });
    expect([await readDays('old'), await readDays('new')]).toEqual([365, 365]);
    await deploy({ jobs: [defineJob({ type: 'new', run })] });
    expect([await readDays('old'), await readDays('new')]).toEqual([365, 7]);
  });

  test('S2.6 is a year in a pull queue, unless the queue or the defaults set it', async () => {
    const pull = { delivery: 'pull' };
    const jobs = ['plain', 'own', 'other'].map((type) => defineJob({ type }));
    await deploy({ jobs, queues: { plain: pull, own: { ...pull, retention: '7 days' } } });
    expect([await readDays('plain'), await readDays('own')]).toEqual([365, 7]);
    await deploy({ jobs, queues: { plain: pull, own: pull } });
    expect(await readDays('own')).toBe(365);
    await deploy({ jobs, queues: { other: pull }, defaults: { retention: '2 days' } });
    expect(await readDays('other')).toBe(2);
  });

  test("S2.6 follows the installation's limit over SQL, and a pull queue that exists keeps its value", async () => {
    await db.pool.query(`update leasehold.installation set max_retention_days = 100;
      insert into leasehold.queues (name, delivery) values ('old', 'pull');
      select leasehold.configure_queue(q, '{"delivery": "pull"}') from unnest('{old,new}'::text[]) q`);
    expect([await readDays('old'), await readDays('new')]).toEqual([7, 100]);
  });
});
