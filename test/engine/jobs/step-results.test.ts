/** `job.stepResults()`, with which `onDead` and `onCancel` undo the steps of the job that has ended. */
import { afterAll, expect, expectTypeOf, test } from 'vitest';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';
import type { Duration, EndedJob, JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnCancelOnce, runOnDeadOnce } from '../../../functions/package/testing.ts';
import { callRow, callSql } from '../../../shared/database/call-sql.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { createTestDatabase } from '../../support/database.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await createTestDatabase();
afterAll(() => db.drop());

const CHARGE = { id: 'ch_1', at: new Date('2030-01-01T00:00:00Z'), cents: 1200n };
const noStock = (): Promise<never> =>
  Promise.reject(new PermanentError('None left.', { code: 'no_stock' }));

async function charge(ctx: JobContext): Promise<void> {
  await ctx.step('reserve', () => undefined);
  await ctx.step('charge', () => CHARGE);
}

/** An app whose `onDead` and `onCancel` record what they could read. With `waits`, they first sleep for 30 days. */
function createApp(type: string, run: (ctx: JobContext) => Promise<unknown>, waits = false) {
  const seen: unknown[] = [];
  const undo = async (ended: EndedJob<unknown>, _why: unknown, ctx: JobContext) => {
    if (waits) await ctx.sleep('rest', '30 days');
    seen.push(
      await ended
        .stepResults()
        .then(Object.entries)
        .catch((error: PermanentError) => error.code),
    );
  };
  const job = defineJob({ type, run: (_job, ctx) => run(ctx), onDead: undo, onCancel: undo });
  const jobs = leasehold({
    database: db.pool,
    logger: new RecordingLog(),
    jobs: [job],
    ...NO_GRACE,
  });
  const start = async (): Promise<string> => {
    const { id } = await jobs.enqueue(job);
    await jobs.runDue();
    return id;
  };
  return { jobs, seen, start };
}

const FINISHED = [
  ['reserve', undefined],
  ['charge', CHARGE],
];
const chargeAndDie = (ctx: JobContext) => charge(ctx).then(() => ctx.step('ship', noStock));
const chargeAndWait = (ctx: JobContext) => charge(ctx).then(() => ctx.waitFor('packed'));

test('onDead gets the results of the finished steps with their types, and no failed step', async () => {
  const { seen, start } = createApp('dies', chargeAndDie);
  await start();
  expect(seen).toEqual([FINISHED]);
});

test('onCancel gets them too, and retention keeps them until it has finished', async () => {
  const { jobs, seen, start } = createApp('cancelled', chargeAndWait, true);
  const id = await start();
  await jobs.cancel(id);
  await jobs.runDue();
  const retain = async (after: Duration): Promise<void> => {
    await advanceAllClocks(db.pool, after);
    await callRow(db.sql, 'retain', { limit: 1000, key_hours: 1 });
  };
  await retain('31 days');
  await jobs.runDue();
  expect(seen).toEqual([FINISHED]);
  await retain('2 days');
  expect(await jobs.get(id)).toBeFalsy();
});

test('a payment with an unknown outcome is not mistaken for one that never began', async () => {
  const { jobs, seen, start } = createApp('unknown', (ctx) =>
    ctx.step('charge', () => Promise.reject(new Error('No answer.')), { check: () => null }),
  );
  await jobs.cancel(await start());
  await jobs.runDue();
  expect(seen).toEqual(['result_not_stored']);
});

test('results of nearly 32 MiB come in pages', async () => {
  const parts = 'a b c d e f g h'.split(' ').map((name) => [name, name.repeat(4_100_000)] as const);
  const { seen, start } = createApp('large', async (ctx) => {
    for (const [name, text] of parts) await ctx.step(name, () => text);
    await noStock();
  });
  await start();
  const [entries] = seen as (typeof parts)[];
  expect(entries?.map(([name, text], at) => [name, text === parts[at]?.[1]])).toEqual(
    parts.map(([name]) => [name, true]),
  );
});

test('an origin that names another job gives no access to its steps', async () => {
  const { jobs, seen, start } = createApp('forged', chargeAndWait);
  const dead_job = {
    id: await start(),
    attempt: 1,
    max_attempts: 1,
    created_at: CHARGE.at.toISOString(),
  };
  await addJob(db.sql, { queue: 'forged', type: 'forged.onDead', origin: { dead_job } });
  await jobs.runDue();
  expect(seen).toEqual(['invalid_payload']);
});

test('only the holder of the lease reads them', async () => {
  const { jobs, start } = createApp('held', chargeAndWait);
  const job_id = await start();
  await callRow(db.sql, 'cancel', { job_id, actor: 'maria', reason: null });
  const claimed = await claimJob(db.sql, 'held', 'holder');
  const load = async (owner: string) =>
    (
      await callSql(db.sql, 'load_ended_steps', {
        job_id: claimed.job_id,
        owner,
        fencing_token: claimed.fencing_token,
      })
    ).map(({ outcome }) => outcome);
  expect([await load('holder'), await load('other')]).toEqual([['step', 'step'], ['lease_lost']]);
  await jobs.cancel(claimed.job_id);
});

test('onDead cannot undo the steps of a job that a person has retried meanwhile', async () => {
  let ship: () => unknown = noStock;
  const { jobs, seen, start } = createApp(
    'retried',
    (ctx) => charge(ctx).then(() => ctx.step('ship', ship)),
    true,
  );
  const id = await start();
  ship = () => 'shipped';
  expect((await jobs.retry(id)).outcome).toBe('error_handled');
  await jobs.retry(id, { anyway: true });
  await advanceAllClocks(db.pool, '31 days');
  await jobs.runDue();
  expect(seen).toEqual(['job_retried']);
});

test.each([
  ['of a step', chargeAndDie],
  ['of its own code', (ctx: JobContext) => ctx.step('charge', () => CHARGE).then(noStock)],
])(
  'a plain retry is refused once onDead has read what it can undo, after an error %s',
  async (why, run) => {
    const { jobs, start } = createApp(`undone-${why.length}`, run);
    const job_ids = [await start()];
    const [retried] = await callSql(db.sql, 'retry', {
      job_ids,
      reason: 'In stock.',
      actor: 'maria',
    });
    expect(retried?.outcome).toBe('error_handled');
    await jobs.cancel(job_ids, { state: 'dead' });
  },
);

test('an onDead job that runs again as a new job reads the same steps', async () => {
  let refund: (results: object) => unknown = noStock;
  const job = defineJob({
    type: 'again',
    run: (_job, ctx) => chargeAndDie(ctx),
    onDead: async (dead) => await refund(await dead.stepResults()),
  });
  const jobs = leasehold({
    database: db.pool,
    logger: new RecordingLog(),
    jobs: [job],
    ...NO_GRACE,
  });
  await jobs.enqueue(job);
  await jobs.runDue();
  const { rows } = await db.pool.query<{ id: string }>(
    `select id from leasehold.jobs where type = 'again.onDead'`,
  );
  refund = Object.keys;
  const { id = '' } = await jobs.rerun(rows[0]?.id ?? '');
  await jobs.runDue();
  expect((await jobs.get(id))?.result).toEqual(['reserve', 'charge']);
});

test('a result that could not be stored is not mistaken for a step that never ran', async () => {
  const { seen, start } = createApp('lost', (ctx) =>
    ctx.step('charge', () => 'x'.repeat(5_000_000)),
  );
  await start();
  expect(seen).toEqual(['result_not_stored']);
});

test('a test passes the results, and the handler gets them as if they had been stored', async () => {
  const undo = async (ended: EndedJob<unknown>) => {
    const results = await ended.stepResults<{ charge: typeof CHARGE }>();
    expectTypeOf(results.charge?.at).toEqualTypeOf<Date | undefined>();
    expect(results.charge).not.toBe(CHARGE);
    return results.charge;
  };
  const job = defineJob({ type: 'tested', run: noStock, onDead: undo, onCancel: undo });
  const context = { stepResults: { charge: CHARGE } };
  expect((await runOnDeadOnce(job, undefined, new Error('No.'), context)).result).toEqual(CHARGE);
  expect((await runOnCancelOnce(job, undefined, {}, context)).result).toEqual(CHARGE);
  expect((await runOnCancelOnce(job, undefined)).result).toBeUndefined();
});
