/** The time limit of an attempt meets a commit, a write or a suspension. The random apps have found each of these cases. */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { ABORT_GRACE_MS, REPORT_MARGIN_MS } from '../../../shared/lib/limits.ts';
import { webClock } from '../../../shared/lib/web-ports.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';
import type { Script } from '../../support/flow-app.ts';

let script: Script;
const brief = defineJob({ type: 'brief', timeout: '2 s', run: (_job, ctx) => script(ctx) });
const { app, jobs, work } = withJobs(await useApp({ jobs: [brief] }));
const { pool } = app.database;

const run = async (handler: Script): Promise<unknown> => {
  script = handler;
  return (await work('brief', { clock: webClock, invocationMs: 60_000 })).body['outcome'];
};

/** The routine is called only well after the time limit. */
function delay(routine: string): Disposable {
  const { sql } = app.deps();
  const query = sql.query.bind(sql);
  return vi.spyOn(sql, 'query').mockImplementation(async (text, values) => {
    if (text.includes(`leasehold.${routine}`))
      await sleep(2000 + ABORT_GRACE_MS + REPORT_MARGIN_MS);
    return await query(text, values);
  });
}

test.each<[string, Script]>([
  ['before', (ctx) => once(ctx.signal, 'abort').then(() => ctx.finish(pool, async () => 'half'))],
  ['inside of', (ctx) => ctx.finish(pool, () => once(ctx.signal, 'abort').then(() => 'half'))],
])('a handler that stops on its signal %s finish has not succeeded', async (_, handler) => {
  await jobs.enqueue(brief);
  expect(await run(handler)).toBe('retrying');
});

test('a step that has finished in time is recorded, even if storing it is slow', async () => {
  const { id } = await jobs.enqueue(brief);
  using _ = delay('save_step');
  await run((ctx) => ctx.step('charge', () => 'paid'));
  const { rows } = await pool.query('select state from leasehold.steps where job_id = $1', [id]);
  expect(rows).toEqual([{ state: 'done' }]);
});

test('a handler that has returned in time succeeds, even if loading its steps is slow', async () => {
  await jobs.enqueue(brief);
  await run(() => Promise.reject(new Error('Once more.')));
  await pool.query('update leasehold.job_state set run_at = now()');
  using _ = delay('load_steps');
  expect(await run((ctx) => ctx.log.info(`Stopped: ${ctx.signal.aborted}`))).toBe('succeeded');
});

test('code during a wait resumes its job if the time limit stops it during the suspension', async () => {
  const { id } = await jobs.enqueue(brief);
  using _ = delay('wait');
  await run((ctx) => Promise.race([ctx.sleep('limit', '1 day'), once(ctx.signal, 'abort')]));
  const query = `select from leasehold.job_state where job_id = $1 and run_at < now() + interval '1 hour'`;
  await expect
    .poll(async () => (await pool.query(query, [id])).rowCount, { timeout: 10_000 })
    .toBe(1);
});

test('brief code that is late twice under a short time limit still resumes its job', async () => {
  await jobs.enqueue(brief);
  const query = `select from leasehold.job_state where run_at < now() + interval '1 hour'`;
  for (let round = 0; round < 2; round += 1) {
    const found = Promise.withResolvers<void>();
    // With most of its time gone, the attempt waits only briefly for the handler.
    await run((ctx) =>
      sleep(1400).then(() => Promise.race([ctx.sleep('limit', '1 day'), found.promise])),
    );
    found.resolve();
    await expect.poll(async () => (await pool.query(query)).rowCount, { timeout: 10_000 }).toBe(1);
    await pool.query('update leasehold.job_state set run_at = now()');
  }
});

const hang = ({ signal }: { signal: AbortSignal }) => once(signal, 'abort');
const CAPPED = {
  state: 'dead',
  error: { code: 'timeout_capped', message: expect.stringContaining('shorter steps') as string },
};

test.each<[string, Script, object]>([
  ['a plain job dies', hang, CAPPED],
  ['a job in its first step dies', (ctx) => ctx.step('long', hang), CAPPED],
  [
    'a job that has finished a step goes on',
    (ctx) => ctx.step('short', () => 1).then(() => ctx.step('long', hang, { backoff: '1 h' })),
    { state: 'retrying' },
  ],
])('at a timeout that the host has capped, %s', async (_, handler, expected) => {
  script = handler;
  const handlers = createRegistry([defineJob({ ...brief['~options'], timeout: '30 min' })]);
  handlers.capTimeouts({ name: 'The host', maxTimeoutSeconds: 2 }, app.log);
  const { id } = await jobs.enqueue(brief);
  await work('brief', { handlers, clock: webClock, invocationMs: 60_000 });
  expect(await jobs.get(id)).toMatchObject(expected);
});
