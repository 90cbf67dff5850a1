/** Whichever way a dead job is cancelled, no retry starts it, and the app gets to clean up once. */
import { beforeEach, describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const { pool, select } = await useDatabase();
let ran;
let isOpen;
beforeEach(() => {
  [ran, isOpen] = [[], false];
});

const schema = z.object({ order: z.string() });
const key = ({ order }) => order;
const withdrawn = defineEvent({ type: 'withdrawn', schema, key });
const onCancel = ({ payload }) => void ran.push(`onCancel ${payload.order}`);
const onDead = ({ payload }) => void ran.push(`onDead ${payload.order}`);

function deploy(options) {
  const ship = defineJob({
    type: 'ship',
    schema,
    dedupKey: key,
    tags: ({ order }) => [`order:${order}`],
    cancelOn: [{ event: withdrawn, key }],
    run: ({ payload }) => {
      if (!isOpen) throw new PermanentError('The depot is closed.');
      ran.push(`ship ${payload.order}`);
    },
    ...options,
  });
  const logger = new RecordingLog();
  return {
    ship,
    jobs: leasehold({ ...NO_GRACE, database: pool, logger, name: 'a', jobs: [ship] }),
  };
}

/** Orders 1 and 2 die, and the depot then opens. */
async function kill(options) {
  const { ship, jobs } = deploy(options);
  const [{ id }] = await jobs.enqueue([ship.job({ order: '1' }), ship.job({ order: '2' })]);
  await jobs.runDue();
  [ran, isOpen] = [[], true];
  return { ship, jobs, id };
}

const CANCELS = {
  'its id': ({ jobs, id }) => jobs.cancel(id),
  'its key': ({ jobs, ship }) => jobs.cancel({ job: ship, dedupKey: '1' }),
  'a filter': ({ jobs }) => jobs.cancelMany({ where: { tag: 'order:1', state: 'dead' } }),
  'its tag': ({ jobs }) => jobs.cancelMany({ where: { tag: 'order:1' } }, { expectedCount: 1 }),
  'its tag, in a transaction': ({ jobs }) =>
    jobs.transaction(pool, (tx) => jobs.cancelMany({ where: { tag: 'order:1' } }, { tx })),
  'its tag and key': ({ jobs }) => jobs.cancelMany({ where: { tag: 'order:1', dedupKey: '1' } }),
  'a transaction': ({ id }) => select(`select leasehold.cancel_at_commit($1, 'shop')`, id),
  'an event': ({ jobs }) => jobs.publish(withdrawn, { order: '1' }),
  'an event from SQL': () =>
    select(`select leasehold.publish_event(leasehold.new_job_id(), 'withdrawn', '{}', '1')`),
};

describe.each(Object.keys(CANCELS))('a dead job that is cancelled by %s', (way) => {
  test('does not start after Retry, even if no worker has run in between', async () => {
    const app = await kill({});
    await CANCELS[way](app);
    await app.jobs.retryMany({ where: { queue: 'ship' } });
    await app.jobs.runDue();
    expect(ran).toEqual(['ship 2']);
    expect(await app.jobs.get(app.id)).toMatchObject({ state: 'cancelled' });
  });

  test.each([
    ['runs onCancel if it has no onDead', { onCancel }, ['onCancel 1']],
    ['runs no second hook after onDead', { onCancel, onDead }, []],
  ])('%s', async (_, hooks, expected) => {
    const app = await kill(hooks);
    await CANCELS[way](app);
    await app.jobs.runDue();
    expect(ran).toEqual(expected);
  });
});

test.each([{ queue: 'ship' }, { type: 'ship' }, { tag: 'order:1', state: 'queued' }])(
  'clearing the backlog of %j leaves the dead jobs',
  async (where) => {
    const { jobs } = await kill({});
    expect(await jobs.cancelMany({ where }, { dryRun: true })).toMatchObject({ count: 0 });
    await jobs.cancelMany({ where });
    expect(await jobs.count({ queue: 'ship' })).toMatchObject({ dead: 2 });
  },
);

test('a cancel by tag counts and logs a dead job once, and spares its onDead job', async () => {
  const { jobs, ship } = deploy({ onDead: () => Promise.reject(new PermanentError('No mail.')) });
  await jobs.enqueue(ship, { order: '1' });
  await jobs.runDue();
  expect(await jobs.cancelMany({ where: { tag: 'order:1' } })).toMatchObject({ count: 1 });
  expect(await jobs.list({ state: 'dead' })).toMatchObject({ jobs: [{ type: 'ship.onDead' }] });
  const logged = `select type from leasehold.queue_events where type = 'cancelled'`;
  expect(await select(logged)).toHaveLength(1);
});

test.each([
  ['adds', { onCancel }, { onCancel, onDead }, ['onCancel 1']],
  ['removes', { onCancel, onDead }, { onCancel }, []],
])('the app cleans up once if a deploy %s onDead after the death', async (_, old, next, hooks) => {
  const { id } = await kill(old);
  const { jobs } = deploy(next);
  await jobs.runDue();
  await jobs.cancel(id);
  await jobs.runDue();
  expect(ran).toEqual(hooks);
});

test('a rerun or an erasure of a dead job runs no onCancel', async () => {
  const { jobs, id } = await kill({ onCancel });
  await jobs.rerun(id);
  await jobs.deleteMany({ where: { tag: 'order:2' } });
  await jobs.runDue();
  expect(ran).toEqual(['ship 1']);
});

test("the erasure of a cancelled job takes its hook's copy of the payload", async () => {
  const { jobs, id } = await kill({ onCancel });
  await jobs.cancel(id);
  await jobs.runDue();
  await jobs.delete(id);
  expect(await select(`select payload ->> 'order' from leasehold.jobs`)).toEqual(['2']);
});
