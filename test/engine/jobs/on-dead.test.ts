/** `onDead`, from the definition to its handler. test/proofs/simulation/ checks the same under random crashes. */
import { describe, expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';
import type { DeadJob, DeadJobError, Job, JobOptions } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnDeadOnce } from '../../../functions/package/testing.ts';
import { callRow, callSql, callValue } from '../../../shared/database/call-sql.ts';
import { addJob, claimJob, expireLease } from '../../support/sql/lease-core.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createFunctionApp } from '../../support/function-app.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { NO_GRACE } from '../../support/clock.ts';

const db = await useDatabase();

const app = { database: db.pool, logger: new RecordingLog(), ...NO_GRACE };
const schema = z.object({ file: z.string() });
type Payload = z.infer<typeof schema>;
const FILE = { file: 'a.csv' };

function broken(): never {
  throw new PermanentError('The file is broken.', { code: 'broken' });
}

/** A job that dies, and the calls of its `onDead`. */
function dying(type: string, options: Partial<JobOptions<string, Payload, Payload>> = {}) {
  const calls: { job: DeadJob<Payload>; error: DeadJobError }[] = [];
  const job = defineJob({
    type,
    schema,
    ...(options.runBatch === undefined && { run: broken }),
    onDead: (dead, error) => void calls.push({ job: dead, error }),
    ...options,
  });
  return { job, calls };
}

/** An app that has stored its declarations. Retries have no pause. */
async function deploy(job: Job, more: { name?: string } = {}) {
  const jobs = leasehold({ ...app, ...more, jobs: [job] });
  await callValue(db.sql, 'configure_queue', {
    queue: job.queue,
    settings: { backoff_initial_ms: 0 },
  });
  await jobs.runDue();
  return jobs;
}

async function onDeadJobs(queue: string): Promise<string[]> {
  const { rows } = await db.pool.query<{ id: string }>(
    `select id from leasehold.jobs where queue = $1 and type like '%.onDead' order by created_at`,
    [queue],
  );
  return rows.map(({ id }) => id);
}

/** Adds a job by SQL, whose worker crashes in its only attempt. */
async function crash(queue: string): Promise<string> {
  const id = await addJob(db.sql, { queue, type: queue, payload: FILE, max_attempts: 1 });
  await claimJob(db.sql, queue);
  await expireLease(db.pool, id);
  return id;
}

describe('onDead gets the job and its error', () => {
  const flaky = () => Promise.reject(new Error('Down.'));
  const hang: JobOptions<string, Payload, Payload>['run'] = (_, { signal }) =>
    new Promise((_resolve, reject) => signal.addEventListener('abort', reject));

  for (const [type, options, reason, code, attempt] of [
    ['permanent', {}, 'permanent_failure', 'broken', 1],
    ['attempts', { run: flaky, maxAttempts: 2 }, 'attempts_used_up', 'handler_error', 2],
    [
      'timeout',
      { run: hang, maxAttempts: 1, timeout: '1 s' },
      'attempts_used_up',
      'run_deadline_exceeded',
      1,
    ],
    ['batch', { runBatch: broken }, 'permanent_failure', 'broken', 1],
  ] as const) {
    test(`after a death by: ${type}`, type === 'timeout' ? { tags: 'slow' } : {}, async () => {
      const { job, calls } = dying(type, options);
      const jobs = await deploy(job);
      const { id } = await jobs.enqueue(job, FILE);
      await jobs.runDue();
      expect(calls).toMatchObject([
        {
          job: { id, type, payload: FILE, hasValidPayload: true, reason, attempt },
          error: { code },
        },
      ]);
      const [added] = await onDeadJobs(type);
      expect(await callValue(db.sql, 'get_job', { job_id: id })).toMatchObject({
        on_dead_job_id: added,
        dead_job_id: null,
      });
      expect(await callValue(db.sql, 'get_job', { job_id: added ?? '' })).toMatchObject({
        state: 'succeeded',
        dead_job_id: id,
      });
    });
  }

  test('after a death by an invalid payload, which it can only read raw', async () => {
    const { job, calls } = dying('invalid');
    const jobs = await deploy(job);
    await addJob(db.sql, { queue: 'invalid', type: 'invalid', payload: { file: 7 } });
    await jobs.runDue();
    expect(calls).toMatchObject([{ error: { code: 'invalid_payload' } }]);
    const dead = calls[0]?.job;
    expect({ ...dead }).toMatchObject({ hasValidPayload: false, rawPayload: { file: 7 } });
    expect(() => dead?.payload).toThrow('check "hasValidPayload"');
  });

  test(
    'with a payload of 1 MiB, while the dead job blocks its ordering key',
    { tags: 'slow' },
    async () => {
      const { job, calls } = dying('large');
      const jobs = await deploy(job);
      const file = 'x'.repeat(1024 * 1024 - '{"file":""}'.length);
      await jobs.enqueue(job, { file }, { orderingKey: 'k', dedupKey: 'd' });
      const next = await jobs.enqueue(job, FILE, { orderingKey: 'k' });
      await jobs.runDue();
      expect(calls.map((call) => call.job.payload.file.length)).toEqual([file.length]);
      expect(await jobs.get(next.id)).toMatchObject({ state: 'queued' });
    },
  );

  test('with the dates of its payload', { tags: 'slow' }, async () => {
    const seen: Date[] = [];
    const job = defineJob({
      type: 'dated',
      schema: z.object({ at: z.date() }),
      run: broken,
      onDead: ({ payload }) => void seen.push(payload.at),
    });
    const jobs = await deploy(job);
    await jobs.enqueue(job, { at: new Date(7) });
    await jobs.runDue();
    expect(seen).toEqual([new Date(7)]);
  });

  test('of a child, and the parent does not wait for it', async () => {
    const { job: child, calls } = dying('child');
    const parent = defineJob({
      type: 'parent',
      run: async (_, ctx) => {
        await ctx.spawn('all', [child.job(FILE)]);
        return (await ctx.join('all', { onDeadChild: 'continue' })).map(({ state }) => state);
      },
    });
    const jobs = leasehold({ ...app, jobs: [parent, child] });
    const { id } = await jobs.enqueue(parent);
    await jobs.runDue();
    expect(calls).toHaveLength(1);
    expect(await jobs.get(id)).toMatchObject({ result: ['dead'] });
  });
});

describe('onDead is added once per death', () => {
  test(
    'after a crash on the last attempt, when two claimers reap at once',
    { tags: 'slow' },
    async () => {
      const { job, calls } = dying('crash');
      const jobs = await deploy(job);
      const id = await crash('crash');
      const claim = `select type from leasehold.claim('crash', $1, gen_random_uuid())`;
      const first = await db.pool.connect();
      onTestFinished(() => first.release());

      // A reap that is rolled back leaves nothing.
      await first.query('begin');
      await first.query(`select leasehold.reap('crash', 10, 'first')`);
      await first.query('rollback');
      expect(await onDeadJobs('crash')).toEqual([]);

      await first.query('begin');
      const taken = await first.query(claim, ['first']);
      expect(taken.rows).toEqual([{ type: 'crash.onDead' }]);
      expect((await db.pool.query(claim, ['second'])).rows).toEqual([]);
      await first.query('commit');
      expect((await db.pool.query(claim, ['second'])).rows).toEqual([]);
      const added = await onDeadJobs('crash');
      expect(added).toHaveLength(1);

      // The first claimer crashes too, and the handler still runs.
      await expireLease(db.pool, added[0] ?? '');
      await jobs.runDue();
      expect(calls).toMatchObject([{ job: { id }, error: { code: 'lease_expired' } }]);
    },
  );

  test(
    'when the response to the report is lost, and once more only after a second death',
    { tags: 'slow' },
    async () => {
      const { job, calls } = dying('twice');
      const jobs = await deploy(job);
      const id = await addJob(db.sql, { queue: 'twice', type: 'twice', payload: FILE });
      const { owner, fencing_token } = await claimJob(db.sql, 'twice');
      const report = { job_id: id, owner, fencing_token, error: 'First.', class: 'permanent' };
      for (const _ of ['lost', 'repeated'])
        expect(await callRow(db.sql, 'fail', report)).toMatchObject({
          outcome: 'dead',
          more_due: true,
        });
      const decision = { job_ids: [id], reason: 'Test.', actor: 'ada' };
      await callSql(db.sql, 'retry', decision);
      expect(await onDeadJobs('twice')).toHaveLength(1);
      await jobs.runDue({ concurrency: 1 });
      await callSql(db.sql, 'cancel_dead', decision);
      await jobs.runDue();
      expect(calls.map(({ error }) => error.message)).toEqual(['First.', 'The file is broken.']);
    },
  );

  test('and never for a job that needs a person, or whose queue is pulled', async () => {
    for (const [queue, settings, outcome] of [
      ['escalates', { on_exhausted: 'escalate' }, 'escalated'],
      ['pulled', { delivery: 'pull' }, 'dead'],
    ] as const) {
      await deploy(dying(queue).job);
      await callValue(db.sql, 'configure_queue', { queue, settings });
      const id = await crash(queue);
      await callValue(db.sql, 'reap', { queue, limit: 1, actor: 'test' });
      expect(await callValue(db.sql, 'get_job', { job_id: id })).toMatchObject({ state: outcome });
      expect(await onDeadJobs(queue)).toEqual([]);
    }
  });
});

test('onDead is a job with its own attempts and steps, and has no onDead', async () => {
  const ran: string[] = [];
  let attempts = 0;
  const { job } = dying('steps', {
    maxAttempts: 1,
    onDead: async (_job, _error, ctx) => {
      await ctx.step('mark', () => ran.push('step'));
      attempts += 1;
      ran.push(`attempt ${attempts}`);
      if (attempts === 1) throw new Error('Down.');
      broken();
    },
  });
  const jobs = await deploy(job);
  await jobs.enqueue(job, FILE);
  await jobs.runDue();
  expect(ran).toEqual(['step', 'attempt 1', 'attempt 2']);
  const added = await onDeadJobs('steps');
  expect(await Promise.all(added.map((id) => jobs.get(id)))).toMatchObject([{ state: 'dead' }]);
});

test(
  'in a function, onDead starts by itself, also before the first tick of a deployment',
  { tags: 'slow' },
  async () => {
    const { job, calls } = dying('first');
    const { jobs, idle } = createFunctionApp({ ...app, jobs: [job] });
    await jobs.enqueue(job, FILE);
    await idle();
    expect(calls).toHaveLength(1);
  },
);

test('in a process, onDead starts by itself after a crash', { tags: 'slow' }, async () => {
  const { job, calls } = dying('resident');
  const id = await crash('resident');
  const running = await leasehold({ ...app, jobs: [job] }).start({ pollInterval: false });
  onTestFinished(() => running.stop());
  await expect.poll(() => calls).toMatchObject([{ job: { id } }]);
});

test.for([
  ['named', { name: 'shop' }, {}],
  ['nameless', {}, { onDead: null }],
] as const)('a %s app can remove onDead', { tags: 'slow' }, async ([type, name, removal]) => {
  const before = leasehold({ ...app, ...name, jobs: [dying(type).job] });
  await (await before.start()).stop();
  const job = defineJob({ type, run: broken, ...removal });
  const jobs = await deploy(job, name);
  const { id } = await jobs.enqueue(job);
  await jobs.runDue();
  expect(await jobs.get(id)).toMatchObject({ state: 'dead' });
  expect(await onDeadJobs(type)).toEqual([]);
});

test('a type is rejected if the type of its onDead job would be too long', async () => {
  const { job } = dying('t'.repeat(122));
  await expect(leasehold({ ...app, jobs: [job] }).runDue()).rejects.toThrow('has onDead, so');
});

test('runOnDeadOnce calls the onDead that implement has added', async () => {
  const job = defineJob({ type: 'tested', schema }).implement(broken, {
    onDead: ({ payload }, error, ctx) => ctx.step('say', () => `${payload.file}: ${error.message}`),
  });
  expect(await runOnDeadOnce(job, FILE, new Error('Gone.'))).toMatchObject({
    result: 'a.csv: Gone.',
  });
});
