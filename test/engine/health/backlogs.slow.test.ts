/** A backlog is judged by its outcomes, whatever holds it. */
import { describe, expect, test } from 'vitest';

import { defineJob, defineLimit, RetryAfter } from '../../../functions/package/index.ts';
import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import { readProblems } from '../../../shared/health/problems.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { addBatch, claimJob, newJob } from '../../support/sql/lease-core.ts';
import { withLimits } from '../limits/support/with-limits.ts';

const { db, createApp } = withLimits(await useDatabase());
const type = 'mail';
const times = <Item>(length: number, create: (at: number) => Item) =>
  Array.from({ length }, (_, at) => create(at));
const read = async () => (await readProblems(db.sql)).problems;
const succeed = (): unknown => undefined;
const refuse = () => Promise.reject(new RetryAfter('1 min', 'Too many requests.'));
const WARNING = { kind: 'late', severity: 'warning' };
const OUTAGE: unknown = expect.objectContaining({ kind: 'failing', severity: 'critical' });

const HOLDERS = ['queue', 'job', 'tenant', 'step', 'step with a backoff'] as const;

function deploy(
  holder: (typeof HOLDERS)[number],
  per: 'permit' | '1 min' | '30 min',
  run = succeed,
  units = 1,
) {
  const rate = { units, per: per === 'permit' ? '1 min' : per };
  const limit = defineLimit({ name: 'api', ...(per === 'permit' ? { concurrency: 1 } : { rate }) });
  const job = {
    queue: defineJob({ type, rateLimit: rate, run }),
    job: defineJob({ type, limit, run }),
    tenant: defineJob({ type, limit: limit.for('ada'), fairShare: () => 'ada', run }),
    step: defineJob({ type, run: (_, ctx) => ctx.step('send', run, { limit }) }),
    'step with a backoff': defineJob({
      type,
      run: (_, ctx) => ctx.step('send', run, { limit, backoff: '5 s', maxAttempts: 20 }),
    }),
  }[holder];
  const { jobs, pass } = createApp([job], [limit]);
  const add = (count: number, options = {}) =>
    jobs.enqueue(times(count, () => job.job(undefined, options)));
  /** Adds jobs in each turn, and returns the severities that it has seen. */
  const play = async (turns: number, added: number, minutes = 1) => {
    const seen = new Set<string>();
    for (let turn = 0; turn < turns; turn += 1) {
      await advanceClock(db.pool, minutes * 60_000);
      if (added > 0) await add(added);
      await pass('0 s');
      for (const { severity } of await read()) seen.add(severity);
    }
    return [...seen];
  };
  return { jobs, add, play };
}

describe.for(HOLDERS)('behind the rate of a %s', (holder) => {
  test('a backlog is a warning while it grows, and never pages', async () => {
    const { play } = deploy(holder, '1 min');
    await play(9, 2);
    expect(await read()).toMatchObject([
      { ...WARNING, ...(holder !== 'queue' && { limit: 'api' }) },
    ]);
    expect(await play(8, 2, 5)).toEqual(['warning']);
    await play(2, 0, 3);
    expect(await read()).toEqual([]);
  });

  test('a provider that always answers 429 pages, unless only one tenant has tried', async () => {
    const seen = await deploy(holder, '1 min', refuse).play(10, 3);
    expect(seen.includes('critical')).toBe(holder !== 'tenant');
    expect((await read())[0]).toMatchObject({
      kind: 'failing',
      severity: holder === 'tenant' ? 'warning' : 'critical',
    });
  });

  test('one job that retries is a warning', async () => {
    const { add, play } = deploy(holder, '1 min', refuse);
    await add(1);
    expect(await play(5, 0, 2)).toEqual(['warning']);
  });

  test('a newsletter that drains raises nothing, also while delayed jobs are added', async () => {
    const { add, play } = deploy(holder, '1 min');
    await add(12);
    for (let turn = 0; turn < 5; turn += 1) {
      await add(5, { delay: '1 day' });
      expect(await play(1, 0, 2)).toEqual([]);
    }
  });

  test('two jobs an hour raise nothing', async () => {
    const { add, play } = deploy(holder, '30 min');
    await add(3);
    for (const added of [0, 0, 1, 0, 1]) expect(await play(1, added, 15)).toEqual([]);
  });

  test('a pause raises nothing, nor does its end', async () => {
    const { jobs, play } = deploy(holder, '1 min');
    await play(1, 3);
    await jobs.queues.pause(type);
    expect(await play(4, 2, 3)).toEqual([]);
    await jobs.queues.resume(type);
    expect(await read()).toEqual([]);
  });
});

test('a long list does not hide the jobs that have failed', async () => {
  const { add, play } = deploy('job', '1 min', refuse);
  await add(1500);
  await play(6, 0);
  for (const _ of 'abc') expect(await play(1, 0)).toContain('critical');
});

test.for([
  ['job', 'permit', '1 min'],
  ['step', 'permit', '3 min'],
  ['job', '1 min', '1 s'],
  ['step', '1 min', '1 s'],
] as const)('endless 429s page (%s, limit: %s, Retry-After: %s)', async ([holder, per, after]) => {
  await deploy(holder, per, () => Promise.reject(new RetryAfter(after, 'Busy.'))).play(10, 3);
  expect(await read()).toContainEqual(OUTAGE);
});

describe('a provider that answers 429 after two successes, with a job every 8 seconds', () => {
  function start(after: '30 s' | '5 min') {
    let calls = 0;
    const run = () => {
      calls += 1;
      if (calls > 2) throw new RetryAfter(after, 'Busy.');
    };
    return deploy('job', '1 min', run, 30);
  }

  test('pages within 10 minutes if it asks for 30 seconds', async () => {
    await start('30 s').play(75, 1, 8 / 60);
    expect(await read()).toContainEqual(OUTAGE);
  });

  // Each 429 pauses the whole limit, so only two attempts fail in the first 10 minutes.
  test('warns within 10 minutes if it asks for 5, and pages once several have failed', async () => {
    const { play } = start('5 min');
    await play(75, 1, 8 / 60);
    expect(await read()).toMatchObject([{ ...WARNING, limit: 'api' }]);
    await play(20, 7);
    expect(await read()).toContainEqual(OUTAGE);
  });
});

describe.for([
  ['a concurrency', { concurrency: 1 }, 0],
  ['ordering keys', {}, 3],
  ['the keys of tenants', { key_mode: 'fair' }, 3],
] as const)('behind %s', ([, settings, keys]) => {
  async function play(added: number, work: () => Promise<unknown>) {
    await callValue(db.sql, 'configure_queue', { queue: type, settings, actor: 'ana' });
    for (let minute = 0; minute < 10; minute += 1) {
      await advanceClock(db.pool, '1 min');
      await addBatch(
        db.sql,
        times(added, (at) =>
          newJob({ queue: type, ...(keys > 0 && { ordering_key: `k${at % keys}` }) }),
        ),
      );
      await work();
    }
    return read();
  }

  test('a backlog that grows slowly is a warning within 10 minutes', async () => {
    const problems = await play(6, async () => {
      for (let done = 0; done < 5; done += 1)
        await callRow(db.sql, 'complete', await claimJob(db.sql, type));
    });
    expect(problems).toMatchObject([WARNING]);
  });

  test('it is critical if several jobs were tried and none succeeded', async () => {
    const error = { code: 'refused', message: 'No.' };
    const fail = async () => callRow(db.sql, 'fail', { ...(await claimJob(db.sql, type)), error });
    expect(await play(3, fail)).toContainEqual(OUTAGE);
  });
});
