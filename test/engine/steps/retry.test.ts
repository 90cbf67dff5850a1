/** What a person's retry, send-back and rerun do to a job whose handler has used steps. */
import { beforeEach, describe, expect, test } from 'vitest';

import {
  Escalate,
  defineJob,
  PermanentError,
  unchecked,
} from '../../../functions/package/index.ts';
import type { EnqueueOptions, JobContext, StepContext } from '../../../functions/package/index.ts';
import { claimJob } from '../../support/sql/lease-core.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { untilBlocked } from '../../support/locks.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { NO_IDLE } from '../../support/flow-app.ts';

type Script = (ctx: JobContext, payload: unknown) => Promise<unknown>;
let script: Script;
const order = defineJob({
  type: 'order',
  schema: unchecked<unknown>(),
  run: ({ payload }, ctx) => script(ctx, payload),
  onCancel: () => void ran.push('onCancel'),
});
const fixture = withJobs(await useApp({ jobs: [order] }));
const { app, jobs } = fixture;
const { pool } = app.database;

/** The steps whose functions have run, their idempotency keys, and the names of those that fail. */
let [ran, keys, broken] = [[] as string[], [] as string[], new Set<string>()];
beforeEach(() => {
  [ran, keys, broken] = [[], [], new Set()];
});

const work = (name: string) => (context: StepContext) => {
  ran.push(name);
  keys.push(context.idempotencyKey);
  if (broken.has(name)) throw new PermanentError('No.', { code: `${name}_failed` });
  return name;
};
const step = (ctx: JobContext, name: string) => ctx.step(name, work(name));
const stored = async (id: string) => (await fixture.stored(id)) ?? expect.unreachable();
const post = (path: string, body: object) => app.call('POST', `/v1/${path}`, { body });

/** Runs all that is due, and returns the steps that ran. */
async function run(): Promise<string[]> {
  ran = [];
  for (;;) {
    await pool.query('select leasehold.wake_parents()');
    const { rows } = await pool.query(`select where leasehold.has_due('order')`);
    if (rows.length === 0) return ran;
    await fixture.work('order', { ...NO_IDLE, clock: new ManualClock(Date.now()) });
  }
}

/** Adds a job and runs it while these steps fail. Afterwards, all steps work. */
async function start(handler: Script, failing: string[], options?: EnqueueOptions) {
  [script, broken] = [handler, new Set(failing)];
  const { id } = await jobs.enqueue(order, { at: new Date(7) }, options);
  await run();
  broken.clear();
  return id;
}

const pay: Script = async (ctx) => {
  await step(ctx, 'card').catch(() => step(ctx, 'wallet'));
  await step(ctx, 'receipt');
};

const saga: Script = async (ctx) => {
  await step(ctx, 'charge');
  try {
    return await step(ctx, 'ship');
  } catch (error) {
    await step(ctx, 'refund');
    throw error;
  }
};

async function detailsOf(id: string, type: string): Promise<unknown[]> {
  const query =
    'select details from leasehold.job_events where job_id = $1 and type = $2 order by id';
  return (await pool.query<{ details: unknown }>(query, [id, type])).rows.map((e) => e.details);
}

async function caughtSteps(id: string): Promise<string[]> {
  return (await stored(id)).steps.filter(({ caught }) => caught).map(({ name }) => name);
}

describe('a retry stays on the branch that the handler has taken', () => {
  test('a declined card is not charged after the wallet has paid', async () => {
    const id = await start(pay, ['card', 'receipt']);
    expect((await stored(id)).retry).toEqual({
      refused: null,
      undone: [],
      children: [],
      undone_by: null,
      failed_step: 'receipt',
      runs_again: ['receipt'],
      kept_errors: ['card'],
      repeats: null,
      on_dead: false,
    });
    expect(await caughtSteps(id)).toEqual(['card']);
    expect((await jobs.retry(id)).outcome).toBe('retried');
    const facts = await pool.query('select failed_step from leasehold.job_state');
    expect(facts.rows).toEqual([{ failed_step: null }]);
    expect(await run()).toEqual(['receipt']);
    expect(await stored(id)).toMatchObject({ state: 'succeeded', retry: null });
    expect(await caughtSteps(id)).toEqual(['card']);
  });

  test('nor if it is declined only after the handler has gone on without it', async () => {
    const id = await start(
      async (ctx) => {
        const [shipping, declined] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
        const card = ctx.step('card', (own) => shipping.promise.then(() => work('card')(own)));
        card.then(() => declined.resolve(), declined.resolve);
        await Promise.any([card, step(ctx, 'wallet')]);
        await ctx.step(
          'ship',
          (own) => (shipping.resolve(), declined.promise.then(() => work('ship')(own))),
        );
      },
      ['card', 'ship'],
    );
    await jobs.retry(id);
    expect(await run()).toEqual(['ship']);
  });

  test.each([
    ['has fallen back', true, 'error_handled'],
    ['has only died of it', false, 'retried'],
  ])(
    'the retry of a dead child whose parent %s',
    { tags: 'slow' },
    async (_, fallsBack, outcome) => {
      let childId = '';
      await start(
        async (ctx, payload) => {
          if (payload === 'child') return await step(ctx, 'card');
          return await ctx
            .call('pay', order, 'child')
            .catch((error: Error & { childId: string }) => {
              childId = error.childId;
              return fallsBack ? step(ctx, 'wallet') : Promise.reject(error);
            });
        },
        ['card'],
      );
      expect((await jobs.retry(childId)).outcome).toBe(outcome);
    },
  );

  test(
    'nor after a second death, before the handler has reached its steps',
    { tags: 'slow' },
    async () => {
      const id = await start(pay, ['card', 'receipt']);
      script = () => Promise.reject(new PermanentError('No.', { code: 'bad_deploy' }));
      await jobs.retry(id);
      await run();
      script = pay;
      expect((await jobs.retry(id)).outcome).toBe('retried');
      expect(await run()).toEqual(['receipt']);
    },
  );

  test('nor after a crash', async () => {
    const waiting: Script = async (ctx) => {
      await pay(ctx, null);
      await ctx.sleep('cool off', '1 s');
    };
    const id = await start(waiting, ['card'], { maxAttempts: 1 });
    await advanceAllClocks(pool, 2000);
    await claimJob(app.database.sql, 'order');
    await advanceAllClocks(pool, 3_600_000);
    await pool.query(`select leasehold.reap('order', 1, 'test')`);
    expect(await stored(id)).toMatchObject({
      state: 'dead',
      retry: { refused: null, failed_step: null, runs_again: [], kept_errors: ['card'] },
    });
    expect(await caughtSteps(id)).toEqual(['card']);
    expect((await jobs.retry(id)).outcome).toBe('retried');
    expect(await run()).toEqual([]);
    expect((await stored(id)).state).toBe('succeeded');
  });

  test('after a refund, it is refused and changes nothing, also in bulk', async () => {
    const id = await start(saga, ['ship']);
    const before = await stored(id);
    expect(before.retry).toMatchObject({
      refused: 'error_handled',
      failed_step: 'ship',
      runs_again: [],
    });
    expect((await jobs.retry(id)).outcome).toBe('error_handled');
    const other = await start(saga, ['charge']);
    const all = { filter: { queue: 'order' }, expected_count: 2, reason: 'r' };
    expect((await post('jobs/retry', all)).body).toEqual({
      count: 1,
      results: [{ id, outcome: 'error_handled' }],
    });
    expect((await stored(other)).manual_retries).toBe(1);
    expect(await stored(id)).toEqual(before);
    await post('jobs/retry', { ...all, expected_count: 1, anyway: true });
    expect((await stored(id)).state).toBe('queued');
  });

  test('a call outside of steps counts as building on the error', async () => {
    const id = await start(
      async (ctx) => {
        await step(ctx, 'ship').catch(async (error: unknown) => {
          await ctx.fetch('http://127.0.0.1/refund').catch(() => undefined);
          throw new Error('Not shipped.', { cause: error });
        });
      },
      ['ship'],
    );
    expect((await jobs.retry(id)).outcome).toBe('error_handled');
  });

  test.each([
    ['names its cause', (cause: unknown) => new Error('Not shipped.', { cause })],
    ['hides its cause', () => new PermanentError('No.', { code: 'not_shipped' })],
  ])('"anyway" forgets only the last error, if the handler %s', async (_, wrap) => {
    const handler: Script = async (ctx) => {
      await step(ctx, 'card').catch(() => step(ctx, 'wallet'));
      await step(ctx, 'ship').catch(async (error: unknown) => {
        await step(ctx, 'tell');
        throw wrap(error);
      });
    };
    const id = await start(handler, ['card', 'ship']);
    expect((await jobs.retry(id, { anyway: true })).outcome).toBe('retried');
    expect(await run()).toEqual(['ship']);
    // The handler no longer reaches "tell", so we watch it for a moment.
    await expect.poll(async () => (await run(), (await stored(id)).state)).toBe('succeeded');
    const { state, steps } = await stored(id);
    expect([state, ...steps.map(({ name }) => name)].join()).toBe(
      'succeeded,card,wallet,tell,ship',
    );
    expect(await detailsOf(id, 'retried')).toMatchObject([{ anyway: true }]);
  });

  test('a retry from a step is exempt', async () => {
    const id = await start(saga, ['ship']);
    expect((await jobs.retry(id, { fromStep: 'charge' })).outcome).toBe('retried');
    expect(await run()).toEqual(['charge', 'ship']);
    expect(await detailsOf(id, 'retried')).toMatchObject([{ from_step: 'charge' }]);
  });

  test('a later step that may have happened does not hold back a retry from a step', async () => {
    const check = () => void ran.push('check');
    const handler: Script = async (ctx) => {
      await step(ctx, 'quote');
      await ctx.step('charge', work('charge'), { check });
    };
    const id = await start(handler, ['charge']);
    await jobs.retry(id, { fromStep: 'quote' });
    expect(await run()).toEqual(['quote', 'check', 'charge']);
    const { state, steps } = await stored(id);
    expect([state, ...steps.map(({ name }) => name)].join()).toBe('succeeded,quote,charge');
  });

  test('all parallel steps that have failed run again, and the others do not', async () => {
    const handler: Script = async (ctx) => {
      const all = ['a', 'b', 'c'].map((name) => step(ctx, name));
      await Promise.allSettled(all);
      await Promise.all(all);
    };
    const id = await start(handler, ['a', 'c']);
    expect((await stored(id)).retry?.runs_again).toEqual(['a', 'c']);
    expect(await caughtSteps(id)).toEqual([]);
    await jobs.retry(id);
    expect(await run()).toEqual(['a', 'c']);
  });

  test('a step with a check is checked before it runs again, unless its error stays', async () => {
    const checked = (ctx: JobContext, name: string) =>
      ctx.step(name, work(name), { check: () => void ran.push(`check ${name}`) });
    const handler: Script = async (ctx) => {
      await checked(ctx, 'card').catch(() => step(ctx, 'wallet'));
      await checked(ctx, 'receipt');
    };
    const id = await start(handler, ['card', 'receipt']);
    await jobs.retry(id);
    expect(await run()).toEqual(['check receipt', 'receipt']);
  });

  test.each([
    [undefined, ['book']],
    ['quote', ['check slow', 'slow', 'book']],
  ])('a race is run again, with its losers, only from the step %s', async (fromStep, again) => {
    let begun!: () => void;
    const hasBegun = new Promise<void>((resolve) => (begun = resolve));
    const slow = async (context: StepContext) => {
      if (broken.size === 0) return work('slow')(context);
      begun();
      return await new Promise<never>((_, reject) =>
        context.signal.addEventListener('abort', reject),
      );
    };
    const handler: Script = async (ctx) => {
      await ctx.race('quote', {
        slow: () =>
          ctx.step('slow', slow, { check: () => void ran.push('check slow'), settleTime: '0 s' }),
        fast: async () => {
          await ctx.step('fast', () => hasBegun);
          if (fromStep !== undefined && broken.size === 0) await ctx.sleep('late', '1 day');
        },
      });
      await step(ctx, 'book');
    };
    const id = await start(handler, ['book']);
    await jobs.retry(id, fromStep === undefined ? {} : { fromStep });
    expect(await run()).toEqual(again);
    expect((await stored(id)).state).toBe('succeeded');
  });
});

describe('an escalated job follows the same rule', () => {
  beforeEach(() => jobs.queues.configure(order, { onExhausted: 'escalate' }));

  async function take(id: string) {
    const { body } = await post('claims', { as_person: true, job_id: id });
    const [{ fencing_token }] = body['jobs'] as [{ fencing_token: string }];
    return { fencing_token };
  }

  test('retry takes its id, and wakes its queue', async () => {
    const id = await start(pay, ['card', 'receipt']);
    expect((await stored(id)).state).toBe('escalated');
    await fixture.wakeUps();
    expect((await jobs.retry(id)).outcome).toBe('retried');
    expect(await fixture.wakeUps()).not.toEqual([]);
    expect(await run()).toEqual(['receipt']);
  });

  test('a step runs again if the handler has only asked for a person after its error', async () => {
    const handler: Script = (ctx) =>
      pay(ctx, null).catch(() => Promise.reject(new Escalate('No receipt?')));
    const id = await start(handler, ['card', 'receipt']);
    await post(`leases/${id}/send-back`, { ...(await take(id)), note: 'Again.' });
    expect(await run()).toEqual(['receipt']);
  });

  test('after a refund, it cannot be sent back without "anyway", and the person keeps it', async () => {
    const id = await start(saga, ['ship']);
    const body = { ...(await take(id)), note: 'Again.' };
    expect(await post(`leases/${id}/send-back`, body)).toMatchObject({
      status: 409,
      body: { code: 'error_handled' },
    });
    const sent = await post(`leases/${id}/send-back`, { ...body, anyway: true });
    expect(sent.body).toMatchObject({ outcome: 'queued' });
    expect(await run()).toEqual(['ship']);
    expect(await detailsOf(id, 'retried')).toMatchObject([{ anyway: true, note: 'Again.' }]);
  });

  test('while a person holds it, only they can rerun it', async () => {
    const id = await start(saga, ['ship']);
    await take(id);
    expect((await jobs.retry(id, { anyway: true })).outcome).toBe('not_dead');
    expect(await jobs.rerun(id)).toMatchObject({ outcome: 'not_dead' });
    expect((await post('jobs/rerun', { job: id, reason: 'r' })).body['outcome']).toBe('added');
    expect((await stored(id)).attempts.at(-1)).toMatchObject({ next_state: 'cancelled' });
    expect(await run()).toEqual(['charge', 'ship']);
  });

  test('an expired lease of a person is no obstacle', async () => {
    const id = await start(saga, ['charge']);
    await take(id);
    await advanceAllClocks(pool, 3_600_000);
    expect((await jobs.retry(id)).outcome).toBe('retried');
    expect(await run()).toEqual(['charge', 'ship']);
  });

  test('a question can be neither retried nor rerun', async () => {
    const id = await start((ctx) => ctx.askPerson('approve', 'Approve?'), []);
    const question = (await stored(id)).steps[0]?.question_id ?? '';
    expect(await stored(question)).toMatchObject({ state: 'escalated', retry: null });
    expect((await jobs.retry(question)).outcome).toBe('not_dead');
    expect(await jobs.rerun(question)).toMatchObject({ outcome: 'not_dead' });
  });
});

describe('a job runs again as a new job', () => {
  test('with its options and all three keys, but with its own idempotency keys', async () => {
    const same = { tags: ['vip'], priority: 'high', maxAttempts: 7, orderingKey: 'ada' } as const;
    const old = await start(saga, ['ship'], { ...same, dedupKey: 'd', uniqueKey: 'u' });
    const [before, oldKeys] = [await stored(old), keys.splice(0)];
    await jobs.enqueue(order, 'next', { orderingKey: 'ada' });
    await fixture.wakeUps();

    const { id = '' } = await jobs.rerun(old, { reason: 'They ship again.' });
    expect(await fixture.wakeUps()).not.toEqual([]);
    const { payload, payload_types, headers } = before;
    expect(await stored(id)).toMatchObject({
      payload,
      payload_types,
      headers,
      tags: ['vip'],
      priority: 'high',
      max_attempts: 7,
      ordering_key: 'ada',
      dedup_key: 'd',
      unique_key: 'u',
      state: 'queued',
      steps: [],
    });
    expect((await jobs.enqueue(order, 1, { dedupKey: 'd' })).id).toBe(id);
    expect((await jobs.enqueue(order, 1, { uniqueKey: 'u' })).id).toBe(id);
    expect(await stored(old)).toMatchObject({
      state: 'cancelled',
      replaced_by: id,
      on_cancel_job_id: null,
    });
    expect(await detailsOf(old, 'cancelled')).toMatchObject([{ by: id, note: 'They ship again.' }]);
    expect(await detailsOf(id, 'created')).toEqual([{ rerun_of: old }]);
    expect(await jobs.rerun(old)).toMatchObject({ outcome: 'added', id });

    script = (ctx, given) => (given === 'next' ? step(ctx, 'next') : saga(ctx, given));
    expect(await run()).toEqual(['charge', 'ship', 'next']);
    expect(keys.filter((key) => oldKeys.includes(key))).toEqual([]);
    expect(await jobs.result(old)).toBe('ship');
  });

  test('two people who ask at once get the same job', async () => {
    const old = await start(saga, ['ship']);
    const first = await pool.connect();
    await first.query('begin');
    const added = await first.query(
      `select new_job_id as id from leasehold.rerun($1, 'r', 'tom')`,
      [old],
    );
    const second = jobs.rerun(old);
    await untilBlocked(pool);
    await first.query('commit');
    first.release();
    expect(await second).toMatchObject({ outcome: 'added', ...added.rows[0] });
    expect(await run()).toEqual(['charge', 'ship']);
  });

  test('but not if it is live, cancelled, or its dedup key is taken', async () => {
    const old = await start(saga, ['ship'], { dedupKey: 'd' });
    const { id: clash } = await jobs.enqueue(order, 1, { dedupKey: 'd' });
    expect(await post('jobs/rerun', { job: old, reason: 'r' })).toMatchObject({
      body: { outcome: 'dedup_key_taken', clash },
    });
    expect(await jobs.rerun(old)).toMatchObject({ outcome: 'dedup_key_taken' });
    expect((await jobs.cancel(old, { state: 'dead' })).outcome).toBe('cancelled');
    for (const id of [old, clash])
      expect(await jobs.rerun(id)).toMatchObject({ outcome: 'not_dead' });
  });

  describe('and its parent', () => {
    const family: Script = async (ctx, payload) => {
      if (payload === 'child') return await saga(ctx, payload);
      await ctx.spawn('parts', [order.job('child')]);
      return await ctx.join('parts', { onDeadChild: 'wait' });
    };

    async function rerunChild() {
      const parent = await start(family, ['ship']);
      const [child] = (await jobs.list({ state: 'dead' })).jobs;
      return { parent, id: (await jobs.rerun(child?.id ?? '')).id ?? '' };
    }

    test('gets the result of the new job', async () => {
      const { parent, id } = await rerunChild();
      expect(await run()).toEqual(['charge', 'ship']);
      expect((await stored(parent)).result).toMatchObject([{ state: 'succeeded', result: 'ship' }]);
      expect((await stored(id)).parent_id).toBe(parent);
    });

    test('takes the new job with it when it is cancelled', async () => {
      const { parent, id } = await rerunChild();
      await jobs.cancel(parent);
      expect((await stored(id)).state).toBe('cancelled');
    });
  });
});
