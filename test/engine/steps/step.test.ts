import { uuidv7 } from 'uuidv7';
import { describe, expect, expectTypeOf, test, vi } from 'vitest';
import { z } from 'zod';

import { StepNotDone } from '../../../functions/package/index.ts';
import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import { PermanentError, TransientError } from '../../../shared/jobs/errors.ts';
import type { Timer } from '../../../shared/lib/ports.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import { breaksInvariant } from '../../support/audit.ts';
import { tryClaimAsPerson } from '../../support/sql/lease-core.ts';
import { seededRandom } from '../../support/seeded-random.ts';
import { NO_IDLE, useFlowApp } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';

const { add, run, runLater, resultOf, errors, app, jobs, pool, sql } = await useFlowApp();
const AWAY = new TransientError('No answer.', { code: 'away' });
const away = (): Promise<string> => Promise.reject(AWAY);
const codeOf = (error: unknown): string => (error as PermanentError).code;

test('every attempt gets the stored form of a result, and only later ones read it, once', async () => {
  const seen: unknown[] = [];
  await add(async (ctx) => {
    const value = await ctx.step('a/b', () => ({ z: new Date(seen.length), a: '\0' }));
    expectTypeOf(value).toEqualTypeOf<{ z: Date; a: string }>();
    seen.push([Object.entries(value), await ctx.step('nothing', (): unknown => undefined)]);
    throw AWAY;
  });
  const query = vi.spyOn(app.deps().sql, 'query');
  await run();
  await runLater();
  const stored = [Object.entries({ z: new Date(0), a: '\0' }), undefined];
  expect(seen).toEqual([stored, stored]);
  expect(query.mock.calls.filter(([text]) => text.includes('load_steps'))).toHaveLength(1);
});

test('steps that are inserted, removed and reordered between attempts each run once', async () => {
  const random = seededRandom(8);
  const ran: string[] = [];
  const delays: number[] = [];
  const wanted = new Set<string>();
  await add(async (ctx) => {
    const names = Array.from({ length: 40 }, (_, at) => `step ${at}`)
      .filter(() => random() < 0.2)
      .toSorted(() => random() - 0.5);
    const step = async (name: string): Promise<void> => {
      wanted.add(name);
      const result = await ctx.step(name, () => ran.push(name), { inserted: true });
      expect(result).toBe(ran.indexOf(name) + 1);
    };
    if (random() < 0.5) await Promise.all(names.map(step));
    else for (const name of names) await step(name);
    await ctx.step('last', away);
  });
  for (let attempt = 0; attempt < 8; attempt += 1) {
    // The second for which an attempt waits for a step that is gone passes at once here.
    let vainWaits = 0;
    const sleep: Timer['sleep'] = (ms, signal) =>
      ms === 1000
        ? webTimer.sleep(0, signal).then(() => void (vainWaits += 1))
        : webTimer.sleep(ms, signal);
    expect(await runLater({ timer: { ...webTimer, sleep } })).toMatchObject({ code: 'away' });
    delays.push(vainWaits);
  }
  expect(Math.max(...delays)).toBeLessThanOrEqual(1);
  expect(ran.toSorted()).toEqual([...wanted].toSorted());
});

describe('a handler only gets errors that are checkpointed', () => {
  test.each<[string, Script]>([
    ['step', (ctx) => ctx.step('a', away).catch(codeOf)],
    ['iteration', (ctx) => ctx.loop('a', '', away).catch(codeOf)],
  ])('the error of a %s ends the attempt, and goes to onError', async (_kind, script) => {
    const after = vi.fn<(value: unknown) => void>();
    await add(async (ctx) => after(await script(ctx)));
    expect(await run()).toMatchObject({ outcome: 'retrying', code: 'away' });
    expect(after).not.toHaveBeenCalled();
    expect(errors).toEqual([AWAY]);
  });

  test('the last of its attempts is caught, also after a resume', async () => {
    const work = vi.fn<typeof away>(away);
    const caught: string[] = [];
    await add(async (ctx) => {
      caught.push(await ctx.step('a', work, { maxAttempts: 2 }).catch(codeOf));
      await ctx.sleep('rest', '1 day');
    });
    expect([await run(), await runLater(), await runLater()].map((end) => end['outcome'])).toEqual([
      'retrying',
      'suspended',
      'succeeded',
    ]);
    expect(caught).toEqual(['away', 'away']);
    expect(work).toHaveBeenCalledTimes(2);
  });

  test('a permanent error that could not be recorded is not caught', async () => {
    const caught = vi.fn<(value: unknown) => void>();
    await add((ctx) =>
      ctx
        .step('a', async () => {
          breaksInvariant('log_rebuilds_state');
          await pool.query('update leasehold.job_state set fencing_token = 9');
          throw new PermanentError('No.', { code: 'declined' });
        })
        .catch(caught),
    );
    expect(await run()).toMatchObject({ outcome: 'lease_lost' });
    expect(caught).not.toHaveBeenCalled();
  });

  test('of two parallel errors, every attempt catches the same one', async () => {
    const caught: unknown[] = [];
    await add(async (ctx) => {
      const slow = ctx.step('slow', async () => {
        await untilStored('quick', 'failed');
        throw new PermanentError('No.', { code: 'slow' });
      });
      const quick = ctx.step('quick', () =>
        Promise.reject(new PermanentError('No.', { code: 'quick' })),
      );
      caught.push(await Promise.all([slow, quick]).catch(codeOf));
      await ctx.sleep('rest', '1 day');
    });
    await run(NO_IDLE);
    await runLater(NO_IDLE);
    expect(caught).toEqual(['quick', 'quick']);
  });

  test('a step beside a failing one still ends, and is recorded', async () => {
    const slow = vi.fn<() => Promise<void>>(() => untilStored('fails', 'retrying'));
    await add((ctx) => Promise.all([ctx.step('slow', slow), ctx.step('fails', away)]));
    await run(NO_IDLE);
    await runLater(NO_IDLE);
    expect(slow).toHaveBeenCalledOnce();
  });
});

test('the idempotency keys of steps differ, and need no escaping in a URL', async () => {
  const names = ['a b', 'a_20b', 'a.b', 'a/b', 'a%b', 'a?b#', 'ä'];
  const keys = new Set<string>();
  await add(async (ctx) => {
    for (const name of names) await ctx.step(name, (step) => void keys.add(step.idempotencyKey));
  });
  await run();
  expect([...keys].filter((key) => /^[\w-]+$/.test(key))).toHaveLength(names.length);
});

test('what a step streams after it has thrown is dropped, and its late log stays', async () => {
  const id = await add(async (ctx) => {
    let writeLate: (() => void) | undefined;
    await ctx
      .step('talk', (step) => {
        step.stream('Hello ');
        writeLate = () => {
          step.stream('world');
          step.log.info('Closed.');
        };
        throw new PermanentError('No.');
      })
      .catch(() => writeLate?.());
  });
  await run();
  const { rows } = await pool.query(
    'select value from leasehold.output_chunks where job_id = $1 order by kind',
    [id],
  );
  expect(rows).toEqual([{ value: { message: 'Closed.', fields: {} } }, { value: 'Hello ' }]);
});

describe('S1.12 a step that must not run twice', () => {
  test.each([
    ['ch_1', 'ch_1', 1],
    [null, 'ch_2', 2],
  ])('after a lost answer, its check finds %s', async (found, result, runs) => {
    const charge = vi.fn<typeof away>(async () => 'ch_2').mockImplementationOnce(away);
    const check = vi.fn<() => string | null>(() => found);
    const id = await add((ctx) => ctx.step('charge', charge, { check }));
    await run();
    await runLater();
    expect(await resultOf(id)).toBe(result);
    expect(charge).toHaveBeenCalledTimes(runs);
    expect(check.mock.calls).toMatchObject([[{ idempotencyKey: `${id}_charge` }]]);
  });

  test('is checked before its last attempt counts as failed', async () => {
    const id = await add((ctx) =>
      ctx.step('charge', away, { check: () => 'ch_1', maxAttempts: 1 }),
    );
    await run();
    await runLater();
    expect(await resultOf(id)).toBe('ch_1');
  });

  test('is still checked after a refusal, because an earlier request may arrive late', async () => {
    const charge = vi
      .fn<typeof away>()
      .mockRejectedValueOnce(AWAY)
      .mockRejectedValueOnce(new StepNotDone(AWAY))
      .mockResolvedValue('ch_2');
    const check = vi.fn<() => string | undefined>(() => 'ch_1').mockReturnValueOnce(undefined);
    const id = await add((ctx) => ctx.step('charge', charge, { check }));
    await run();
    await runLater();
    await runLater();
    expect(await resultOf(id)).toBe('ch_1');
    expect(charge).toHaveBeenCalledTimes(2);
  });

  test.each([
    ['its last answer was lost', [AWAY], [7]],
    ['it was refused after a lost answer', [AWAY, new PermanentError('No.')], [7]],
    ['it was only refused', [new PermanentError('No.')], []],
  ])('gets a last check after its settleTime only if in doubt: %s', async (_, thrown, minutes) => {
    const options = { check: () => null, maxAttempts: thrown.length, settleTime: '7 min' } as const;
    await add((ctx) =>
      ctx.step('charge', ({ attempt }) => Promise.reject(thrown[attempt - 1]), options),
    );
    for (const _error of thrown) await runLater();
    const due = `select round(date_part('epoch', until - now()) / 60) from leasehold.steps where state = 'begun'`;
    expect(await app.database.select(due)).toEqual(minutes);
  });

  test('runs again after a refusal, and needs a person after a lost answer', async () => {
    const charge = vi.fn<typeof away>(away).mockRejectedValueOnce(new StepNotDone(AWAY));
    const jobId = await add((ctx) => ctx.step('charge', charge, { check: 'person' }));
    expect(await run()).toMatchObject({ code: 'away' });
    await runLater();
    expect(await runLater()).toMatchObject({ outcome: 'escalated' });
    const held = await tryClaimAsPerson(sql, { owner: 'maria', claim_id: uuidv7() });
    await callValue(sql, 'resolve_step', {
      job_id: jobId,
      name: 'charge',
      happened: true,
      result: '"ch_1"',
      actor: 'maria',
    });
    await callRow(sql, 'send_back', {
      job_id: jobId,
      owner: 'maria',
      fencing_token: held?.fencing_token ?? '',
      note: 'Paid.',
    });
    await run();
    expect(await resultOf(jobId)).toBe('ch_1');
    expect(charge).toHaveBeenCalledTimes(2);
  });

  test.each([
    ['lease_lost', () => pool.query('update leasehold.job_state set fencing_token = 9')],
    ['cancelled', (id: string) => jobs.cancel(id)],
  ])('does not begin after %s, and the signal says why', async (outcome, interfere) => {
    if (outcome === 'lease_lost') breaksInvariant('log_rebuilds_state');
    const charge = vi.fn<(value: unknown) => void>();
    let signal: AbortSignal | undefined;
    await add(async (ctx) => {
      ({ signal } = ctx);
      await interfere(ctx.lease.jobId);
      await ctx.step('charge', charge, { check: 'person' });
    });
    expect(await run()).toMatchObject({ outcome });
    expect(signal?.reason).toMatchObject({ why: outcome });
    expect(charge).not.toHaveBeenCalled();
  });
});

test('a stored result that no longer fits its schema needs a person', async () => {
  let schema: z.ZodType = z.number();
  await add(async (ctx) => {
    await ctx.step('a', () => 1, { schema });
    await ctx.sleep('rest', '1 day');
  });
  expect(await run(NO_IDLE)).toMatchObject({ outcome: 'suspended' });
  schema = z.string();
  expect(await runLater(NO_IDLE)).toMatchObject({ outcome: 'escalated' });
});

test.each<[string, string, Script]>([
  [
    'uses a name twice',
    'duplicate_step',
    (ctx) =>
      ctx
        .step('a', () => 1)
        .then(() => ctx.step('a', () => 2))
        .catch(codeOf),
  ],
  ['returns no JSON from a step', 'result_not_stored', (ctx) => ctx.step('a', () => 10n ** 1000n)],
  ['gives a step no function', 'invalid_step', (ctx) => ctx.step('a', {} as never).catch(codeOf)],
  ['joins without a spawn', 'invalid_step', (ctx) => ctx.join('a')],
])('a handler that %s is dead with %s', async (_what, code, script) => {
  await add(script);
  expect(await run()).toMatchObject({ outcome: 'dead', code });
});

test('a finished step whose name now belongs to a wait gives step_changed', async () => {
  await add((ctx) =>
    ctx.fencingToken === '1' ? ctx.step('a', () => 1).then(away) : ctx.waitFor('a'),
  );
  await run();
  expect(await runLater()).toMatchObject({ outcome: 'dead', code: 'step_changed' });
});

async function untilStored(name: string, state: string): Promise<void> {
  const text = 'select from leasehold.steps where name = $1 and state = $2';
  await vi.waitUntil(async () => (await pool.query(text, [name, state])).rowCount, 10_000);
}
