/**
 * Which transactions of `jobs.*` a failed attempt rolls back, and what a conflict in `finish` does
 * to its job. abandoned.test.ts repeats the main cases with each library.
 */
import type pg from 'pg';
import { describe, expect, test } from 'vitest';

import { processOnce } from '../../../functions/package/inbox.ts';
import { defineJob } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { untilBlocked } from '../../support/locks.ts';
import { useEndings } from './support/endings.ts';
import { notes } from './support/notes.ts';

const { app, jobs, pool, start, countOpen } = await useEndings();

const INSERT = `insert into notes (note) values ('row')`;

/** A callback that writes a row, and then hangs until the test lets it go on. */
function createCallback() {
  const [open, mayGoOn] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const run = async (tx: pg.ClientBase): Promise<void> => {
    await tx.query(INSERT);
    open.resolve();
    await mayGoOn.promise;
  };
  return { run, open: open.promise, goOn: mayGoOn.resolve };
}

type Run = ReturnType<typeof createCallback>['run'];

describe('a transaction is rolled back 30 seconds after its attempt has timed out', () => {
  const receipt = { consumer: 'c', sender: 's', event: { id: 'e' }, jobs };
  test.each<[string, (run: Run) => Parameters<typeof start>[1]]>([
    ['in a handler', (run) => () => jobs.transaction(pool, run)],
    ['in a step', (run) => (ctx) => ctx.step('save', () => jobs.transaction(pool, run))],
    ['in a batch', (run) => ({ batch: () => jobs.transaction(pool, run) })],
    ['of the inbox', (run) => () => processOnce(pool, receipt, run)],
    [
      'that nobody awaits, without ending the process',
      (run) => () => new Promise(() => void jobs.transaction(pool, run)),
    ],
  ])('%s', async (_where, toHandler) => {
    const callback = createCallback();
    const attempt = await start('its timeout', toHandler(callback.run));
    await callback.open;
    await attempt.end();
    attempt.time.skip(30_000);
    await expect.poll(countOpen).toBe(0);
    expect([await notes(pool), app.log.events]).toEqual([
      [],
      expect.arrayContaining(['write_rejected']),
    ]);
  });
});

describe('a transaction still commits', () => {
  test('if it ends within 30 seconds of a failed attempt', async () => {
    const callback = createCallback();
    let saving: Promise<void> | undefined;
    const attempt = await start(
      'its timeout',
      () => (saving = jobs.transaction(pool, callback.run)),
    );
    await callback.open;
    await attempt.end();
    attempt.time.skip(20_000);
    await attempt.time.timer.sleep(0);
    callback.goOn();
    await saving;
    expect(await notes(pool)).toEqual(['row']);
  });

  test.each<[string, (ctx: JobContext) => unknown]>([
    ['returning', () => undefined],
    [
      '`finish`, and then thrown',
      async (ctx) => {
        await ctx.finish(pool, async () => undefined);
        throw new Error('Too late.');
      },
    ],
  ])('however late, if its job has succeeded by %s', async (_how, end) => {
    const callback = createCallback();
    let saving: Promise<void> | undefined;
    const { working, time } = await start('its timeout', async (ctx) => {
      saving = jobs.transaction(pool, callback.run);
      await callback.open;
      await end(ctx);
    });
    await working;
    time.skip(60_000);
    await time.timer.sleep(0);
    callback.goOn();
    await saving;
    expect(await notes(pool)).toEqual(['row']);
  });

  test('however late, if it began after the attempt had ended', async () => {
    const [callback, woken] = [createCallback(), Promise.withResolvers<void>()];
    const started = Promise.withResolvers<{ saving: Promise<void> }>();
    const attempt = await start('its timeout', {
      batch: () => {
        const saving = woken.promise.then(() => jobs.transaction(pool, callback.run));
        started.resolve({ saving });
        return saving;
      },
    });
    const { saving } = await started.promise;
    await attempt.end();
    woken.resolve();
    await callback.open;
    attempt.time.skip(60_000);
    await attempt.time.timer.sleep(0);
    callback.goOn();
    await saving;
    expect(await notes(pool)).toEqual(['row']);
  });
});

describe('a conflict in `finish` that the handler catches', () => {
  const deadlock = (tx: pg.ClientBase) => tx.query(`do $$ begin raise deadlock_detected; end $$`);

  test('retries the job that Postgres chose as the victim of a deadlock', async () => {
    const other = await pool.connect();
    await other.query(
      `begin; set local deadlock_timeout = '1min'; select pg_advisory_xact_lock(2)`,
    );
    const [holding, blocked] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const { working } = await start('a cancel', (ctx) =>
      Promise.allSettled([
        ctx.finish(pool, async (tx) => {
          await tx.query(`set local deadlock_timeout = '10ms'; select pg_advisory_xact_lock(1)`);
          holding.resolve();
          await blocked.promise;
          await tx.query('select pg_advisory_xact_lock(2)');
        }),
      ]),
    );
    await holding.promise;
    const closing = other.query('select pg_advisory_xact_lock(1); commit');
    await untilBlocked(pool);
    blocked.resolve();
    await closing.finally(() => other.release());
    expect((await working).body).toMatchObject({ outcome: 'retrying' });
  });

  test('does not count once another `finish` has committed', async () => {
    const handler = (ctx: JobContext) =>
      ctx.finish(pool, deadlock).catch(() =>
        ctx.finish(pool, async (tx) => {
          await tx.query(INSERT);
        }),
      );
    const { working } = await start('a cancel', handler);
    expect([(await working).body, await notes(pool)]).toMatchObject([
      { outcome: 'succeeded' },
      ['row'],
    ]);
    expect(app.log.events).not.toContain('failed_after_finish');
  });

  test('fails the attempt in the test kit too', async () => {
    const job = defineJob({
      type: 'careless',
      run: (_job, ctx) => ctx.finish(pool, deadlock).catch(() => undefined),
    });
    await expect(runOnce(job)).rejects.toMatchObject({ code: '40P01' });
  });
});
