/** When the declarations of several versions are merged, what wins, and what a tick costs in between. */
import { expect, onTestFinished, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { collectDeclarations } from '../../../shared/dispatch/collect-declarations.ts';
import { createDeclared } from '../../../shared/dispatch/declarations.ts';
import { tick } from '../../../shared/dispatch/dispatcher.ts';
import { runWork } from '../../../shared/dispatch/work.ts';
import { enqueueBatch } from '../../../shared/jobs/enqueue.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock } from '../../support/clock.ts';
import { explain } from '../../support/sql/explained.ts';
import { newJob } from '../../support/sql/lease-core.ts';
import { pagesOf } from '../../support/sql/plan-rules.ts';
import { steadyPages } from '../../support/sql/steady-pages.ts';
import { FAR_DAY } from '../schedules/support/far-day.ts';

const mail = (options: object) => defineJob({ type: 'mail', run: () => undefined, ...options });
// It has its own database, because the count of pages would otherwise depend on which tables earlier files have used.
const app = await useApp({ changesSchema: true, jobs: [mail({})] });
const db = app.database;
const { pool, sql } = db;
const FAIR = { fairShare: () => 'ada' };
const ORDERED = { orderingKey: () => 'ada' };

/** Reports a version with these options of `mail`. With `seconds: null`, its process stops. */
async function report(options: object, caller: object = {}) {
  await advanceClock(pool, 1);
  const declarations = collectDeclarations({ name: 'shop', jobs: [mail(options)] });
  return await callRow(sql, 'resolve_declarations', {
    ...declarations,
    process: '',
    seconds: 180,
    ...caller,
  });
}
const add = (length: number, fields?: object) =>
  enqueueBatch(sql, {
    jobs: Array.from({ length }, () => newJob({ queue: 'mail', type: 'mail', ...fields })),
    actor: 'test',
  });
const claimAll = async () =>
  (await pool.query(`select from leasehold.claim('mail', 'w', gen_random_uuid(), p_limit => 10)`))
    .rowCount;
const read = async (column: string) =>
  (await db.select(`select ${column} from leasehold.queues where name = 'mail'`))[0];

test.each(['shop', null])(
  'after a change from fairShare to orderingKey, a key runs one job at a time, in the app %s',
  async (name) => {
    await report(FAIR, { app: name });
    // New producers may come before the first new worker.
    await add(3, { ordering_key: 'ada' });
    await report(ORDERED, { app: name });
    await add(2, { ordering_key: 'ada' });
    expect(await claimAll()).toBe(1);
    expect(await read('key_after_death')).toBe('block');
  },
);

test('order and "internal" hold until the last version with them is gone', async () => {
  const old = { ...ORDERED, internal: true };
  const columns = `concat_ws(' ', key_mode, key_concurrency, leasehold.is_internal_queue(name))`;
  await report(old);
  expect((await report({ ...FAIR, internal: false })).recheck_ms).toBeGreaterThan(0);
  expect(await read(columns)).toBe('ordered 1 t');
  await report(old, { seconds: null });
  expect(await read(columns)).toBe('fair 10 f');
});

test.each([
  ['shop', null],
  [null, 1],
])('a limit that the newest version of the app %s leaves out becomes %s', async (name, limit) => {
  await report({ concurrency: 1 }, { app: name });
  await report({}, { app: name });
  expect(await read('concurrency')).toBe(limit);
});

test('a running process stores its limits again before it claims from a database that was reset', async () => {
  const declared = createDeclared({ jobs: [mail({ concurrency: 1 })] });
  await declared.apply(app.deps());
  await pool.query(
    'delete from leasehold.code_versions; delete from leasehold.job_types; delete from leasehold.queues',
  );
  await add(6);
  expect(await runWork(app.deps({ declared }), { queue: 'mail' })).toHaveLength(1);
  expect(await claimAll()).toBe(1);
});

test('neither a tick nor a further process of a live version merges again', async () => {
  await report({ concurrency: 1 });
  await pool.query(`update leasehold.queues set declared = '{"concurrency": 2}'`);
  for (const process of ['', 'second'])
    expect(await report({ concurrency: 1 }, { process })).toMatchObject({ changed: false });
  expect(await report({ concurrency: 1, schemaVersions: [2] })).toMatchObject({ changed: true });
});

test('the ticks of two live versions do not wait for the lock of the declarations', async () => {
  for (const version of [FAIR, ORDERED]) await report(version);
  const holder = await pool.connect();
  onTestFinished(() => holder.query('rollback').then(() => holder.release()));
  await holder.query('begin; select pg_advisory_xact_lock(leasehold.declarations_lock_id())');
  for (const version of [FAIR, ORDERED])
    expect(await report(version)).toMatchObject({ is_refused: false });
});

test('an idle tick reads at most 130 pages, also after 30 deploys', { tags: 'slow' }, async () => {
  for (let concurrency = 1; concurrency <= 30; concurrency += 1)
    await report({ concurrency }, { seconds: 0 });
  const declared = createDeclared({
    name: 'shop',
    jobs: [mail({ concurrency: 5, cron: `0 0 ${FAR_DAY} *` })],
  });
  const sent: Parameters<Sql['query']>[] = [];
  const query: Sql['query'] = (...args) => {
    sent.push(args);
    return sql.query(...args);
  };
  await add(1);
  await runWork(app.deps(), { queue: 'mail' });
  for (let ticks = 0; ticks < 3; ticks += 1) {
    sent.length = 0;
    await tick(app.deps({ declared, environment: 'test', sql: { ...sql, query } }));
    await app.backgroundDone();
  }
  const client = await pool.connect();
  onTestFinished(() => client.release());
  const pages = await steadyPages(pool, async () => {
    let sum = 0;
    for (const [text, values] of sent) sum += pagesOf(await explain(client, text, values));
    return sum;
  });
  expect(pages).toBeGreaterThan(0);
  expect(pages).toBeLessThanOrEqual(130);
});
