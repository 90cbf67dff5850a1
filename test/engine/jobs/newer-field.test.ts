/** A deploy adds `currency` to a payload, and old code must not bill that job in euros. */
// @module-tag slow
import { beforeEach, describe, expect, test } from 'vitest';
import * as z from 'zod';

import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { describeProblem, readProblems } from '../../../shared/health/problems.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

const OLD = z.object({ cents: z.number() });
const NEW = OLD.extend({ currency: z.string().default('EUR') });
const DOLLARS = { cents: 5, currency: 'USD' };

let billed = [];
beforeEach(() => void (billed = []));
const bill = ({ payload }) => void billed.push(payload.currency ?? 'no currency');

const deploy = (version, jobs, name = 'shop') =>
  leasehold({ name, version, jobs, database: db.pool, logger: new RecordingLog(), ...NO_GRACE });

/** Deploys a worker whose job `bill` has this schema, and lets it start. */
async function startWorker(version, schema, more = {}) {
  const job = defineJob({ type: 'bill', schema, run: bill, ...more });
  const jobs = deploy(version, [job]);
  await pass('1 s', jobs);
  return { jobs, job, add: (payload = DOLLARS) => jobs.enqueue(job, payload) };
}

/** A deployment that only adds the job. */
function startWeb(version, schema, name) {
  const job = defineJob({ type: 'bill', schema });
  const jobs = deploy(version, [job], name);
  return { jobs, job, add: (payload = DOLLARS) => jobs.enqueue(job, payload) };
}

async function pass(time, jobs) {
  await advanceAllClocks(db.pool, time);
  await jobs.runDue();
}

describe('a job with a new field', () => {
  test('waits after a rollback, without a limit and as a problem, until its code is back', async () => {
    const old = await startWorker('1', OLD);
    const next = await startWorker('2', NEW);
    const { id } = await next.add();
    for (const time of ['1 s', '5 min', '20 min', '2 hours', '30 days']) await pass(time, old.jobs);
    expect(billed).toEqual([]);
    expect(await old.jobs.get(id)).toMatchObject({ attempts: 0 });
    const { problems, at } = await readProblems(db.sql);
    expect(problems.map((problem) => describeProblem(problem, Date.parse(at)))).toEqual([
      expect.stringMatching(/^1 job is waiting for other code.*the field "currency"/),
    ]);
    await startWorker('3', NEW);
    expect(billed).toEqual(['USD']);
  });

  test('waits for the worker, however long after the web app that is deployed', async () => {
    const old = await startWorker('1', OLD);
    await startWeb('2', NEW).add();
    for (const time of ['1 s', '11 min', '1 day']) await pass(time, old.jobs);
    expect(billed).toEqual([]);
    await startWorker('2', NEW);
    expect(billed).toEqual(['USD']);
  });

  test('comes up again soon while both builds run', async () => {
    const old = await startWorker('1', OLD);
    const next = await startWorker('2', NEW);
    await pass('1 hour', next.jobs);
    await next.add();
    for (const _try of [1, 2, 3, 4]) await pass('10 s', old.jobs);
    await pass('10 s', next.jobs);
    expect(billed).toEqual(['USD']);
  });

  test('runs without it after Retry anyway', async () => {
    const old = await startWorker('1', OLD);
    const { id } = await startWeb('2', NEW).add();
    await old.jobs.runDue();
    expect(await old.jobs.retry(id, { anyway: true })).toMatchObject({ outcome: 'retried' });
    await old.jobs.runDue();
    expect(billed).toEqual(['no currency']);
  });

  test('waits at most ten minutes if another app added it', async () => {
    const old = await startWorker('1', OLD);
    await startWeb('7', NEW, 'office').add();
    for (let minutes = 0; minutes < 9; minutes += 1) await pass('1 min', old.jobs);
    expect(billed).toEqual([]);
    await pass('61 s', old.jobs);
    expect(billed).toEqual(['no currency']);
  });

  const paid = (schema) => defineEvent({ type: 'paid', schema });
  const parent = (run) => defineJob({ type: 'parent', run: (_job, ctx) => run(ctx) });
  const fail = () => Promise.reject(new PermanentError('No.'));
  test.for([
    [
      'in a list',
      {},
      ({ jobs, job }) => jobs.enqueue(Array.from({ length: 30 }, () => job.job(DOLLARS))),
    ],
    ['in a batch', { run: undefined, runBatch: (all) => all.forEach(bill) }, (app) => app.add()],
    ['nested', { nested: true }, (app) => app.add({ order: DOLLARS })],
    [
      'in a schedule',
      {},
      ({ jobs, job }) => jobs.schedules.upsert('s', job, { cron: '0 * * * *', payload: DOLLARS }),
    ],
  ])('waits %s', async ([, { nested, ...more }, add]) => {
    const wrap = (schema) => (nested ? z.object({ order: schema }) : schema);
    const run = nested ? { run: ({ payload }) => bill({ payload: payload.order }) } : {};
    const old = await startWorker('1', wrap(OLD), { ...more, ...run });
    await add(await startWorker('2', wrap(NEW), { ...more, ...run }));
    await pass('1 hour', old.jobs);
    expect(billed).toEqual([]);
    await startWorker('3', wrap(NEW), { ...more, ...run });
    expect(new Set(billed)).toEqual(new Set(['USD']));
  });

  test('waits if a cron line of the newer code added it', async () => {
    const old = await startWorker('1', OLD, {
      cron: { pattern: '* * * * *', payload: { cents: 5 } },
    });
    await startWorker('2', NEW, { cron: { pattern: '* * * * *', payload: DOLLARS } });
    billed = [];
    await pass('1 min', old.jobs);
    expect(billed).toEqual([]);
    await startWorker('3', NEW);
    expect(billed).toEqual(['USD']);
  });

  test.for([
    ['a child', (job) => [job, parent((ctx) => ctx.spawn('bill', [job.job(DOLLARS)]))]],
    [
      'an undo',
      (job) => [
        job,
        parent((ctx) => ctx.step('a', () => 1, { undo: job.job(DOLLARS) }).then(fail)),
      ],
    ],
  ])('waits as %s', async ([, define]) => {
    const start = async (version, schema) => {
      const all = define(defineJob({ type: 'bill', schema, run: bill }));
      const jobs = deploy(version, all);
      await pass('1 s', jobs);
      return { jobs, parent: all[1] };
    };
    const old = await start('1', OLD);
    const next = await start('2', NEW);
    await next.jobs.queues.pause('bill');
    await next.jobs.enqueue(next.parent);
    await next.jobs.runDue();
    await next.jobs.queues.resume('bill');
    await pass('1 hour', old.jobs);
    expect(billed).toEqual([]);
    await start('3', NEW);
    expect(billed).toEqual(['USD']);
  });

  test('waits as a hook', async () => {
    const old = await startWorker('1', OLD, { onCancel: bill });
    const next = await startWorker('2', NEW, { onCancel: bill });
    await next.jobs.cancel(await next.add());
    await pass('1 hour', old.jobs);
    expect(billed).toEqual([]);
    await startWorker('3', NEW, { onCancel: bill });
    expect(billed).toEqual(['USD']);
  });

  test('waits as a listener only if the event lacks the field too', async () => {
    const publish = async (version, eventSchema) => {
      const event = paid(eventSchema);
      await deploy(version, [defineJob({ type: 'bill', schema: OLD, on: [event] })]).publish(
        event,
        DOLLARS,
      );
    };
    const old = await startWorker('1', OLD, { on: [paid(OLD)] });
    await publish('2', NEW);
    await pass('1 hour', old.jobs);
    expect(billed).toEqual([]);
    // This listener ignores the field on purpose.
    const next = await startWorker('3', OLD, { on: [paid(NEW)] });
    await publish('4', NEW);
    await next.jobs.runDue();
    expect(billed).toEqual(['no currency', 'no currency']);
  });
});

describe('a job runs at once', () => {
  test('if the deploy has removed the field', async () => {
    const old = await startWorker('1', NEW);
    await old.add();
    const next = await startWorker('2', OLD);
    await old.add();
    await next.jobs.runDue();
    expect(billed).toEqual(['no currency', 'no currency']);
  });

  test('if the worker has removed the field before its web app', async () => {
    const web = startWeb('1', NEW);
    await web.add();
    const next = await startWorker('2', OLD);
    await advanceAllClocks(db.pool, '1 min');
    await web.add();
    await next.jobs.runDue();
    expect(billed).toEqual(['no currency', 'no currency']);
  });

  test.for([
    ['a whole row', OLD, OLD, 'no currency'],
    [
      'a field that a transform renames',
      NEW,
      NEW.transform(({ cents, currency }) => ({ amount: cents, currency })),
      'USD',
    ],
    ['a field that a loose schema keeps', NEW, OLD.loose(), 'USD'],
    ['a field for a handler without a schema', NEW, undefined, 'USD'],
  ])('if newer code passes %s', async ([, webSchema, workerSchema, expected]) => {
    const old = await startWorker('1', workerSchema);
    await startWeb('2', webSchema).add();
    await old.jobs.runDue();
    expect(billed).toEqual([expected]);
  });

  test('if SQL, a token or rc.4 added it, which store every field', async () => {
    const old = await startWorker('1', OLD);
    const job = { queue: 'bill', type: 'bill', payload: DOLLARS };
    for (const more of [{}, { build: 7, build_app: 'shop', by_token: true }, { build: 7 }]) {
      await db.select(
        `select leasehold.enqueue_batch(jsonb_build_array($1::jsonb || jsonb_build_object('id', leasehold.new_job_id())), 'app')`,
        { ...job, ...more },
      );
    }
    await old.jobs.runDue();
    expect(billed).toHaveLength(3);
  });
});
