/** The settings that the migrator gives to entry points, and the two faults that they prevent. */
import pg from 'pg';
import { expect, onTestFinished, test } from 'vitest';

import { defineJob } from '../../../../functions/package/index.ts';
import { leasehold } from '../../../../functions/package/node.ts';
import { readRoutines } from '../../../../functions/platforms/node/migrations/routines.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { RecordingLog } from '../../../support/recording-log.ts';
import { buffers, explain } from '../../../support/sql/explained.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase({ changesSchema: true });

test('each trigger, and each routine that a role may call, gets the settings', async () => {
  const others = await db.select(`select proname from pg_proc
    where pronamespace = 'leasehold'::regnamespace
      and (prosecdef or prorettype = 'trigger'::regtype or obj_description(oid, 'pg_proc') like 'roles:%')
      and (proconfig @> array['search_path=pg_catalog, pg_temp', 'enable_seqscan=off', 'jit=off']) is not true`);
  // It reads no table.
  expect(others).toEqual(['new_job_id']);
});

test('a routine that overrides a planner setting says why', () => {
  const unexplained = /^(?!--|set (?:enable|plan)_).*\nset (?:enable|plan)_/m;
  const routines = [...readRoutines()].filter(([, text]) => unexplained.test(text));
  expect(routines.map(([name]) => name)).toEqual([]);
});

test('a heartbeat reads few pages, although another routine planned its helpers on empty tables', async () => {
  await addJob(db.sql);
  const { job_id, owner, fencing_token } = await claimJob(db.sql);
  const lease = [job_id, owner, fencing_token];
  await db.pool.query('vacuum analyze leasehold.jobs_to_cancel');
  const client = await openPool().connect();
  onTestFinished(() => client.release());
  const listCancels = (count: number) =>
    client.query(`insert into leasehold.jobs_to_cancel (cancel_id, job_id, actor, reason)
      select gen_random_uuid(), gen_random_uuid(), 'test', repeat('x', 500) from generate_series(1, ${count})`);
  const countPages = async (): Promise<number> => {
    const heartbeat = () => explain(client, 'select leasehold.heartbeat($1, $2, $3, 0)', lease);
    // The first call also reads the catalogue.
    const outer = (await heartbeat().then(heartbeat)).at(-1);
    return outer ? buffers(outer.plan) : Number.NaN;
  };
  await listCancels(1);
  // By default, Postgres keeps a plan from the sixth call on.
  await client.query(
    `select leasehold.save_step($1, $2, $3, 'step ' || n, 'done', '1') from generate_series(1, 8) n`,
    lease,
  );
  const before = await countPages();
  await listCancels(2000);
  expect(await countPages()).toBeLessThan(before + 10);
});

test.for([
  `list_schedules('m', 10)`,
  `matching_dead_jobs(null, null, null, null, null, 10, null, now(), gen_random_uuid())`,
])('the generic plan of %s begins to read at its cursor', async (call) => {
  const client = await openPool().connect();
  onTestFinished(() => client.release());
  const plans = await explain(client, `select leasehold.${call}`, []);
  expect(JSON.stringify(plans)).toMatch(/"Index Cond":"[^"]*(name|run_at) >=? /);
});

// The Postgres from npm cannot compile. `.ci/run` repeats this folder on Debian's, where the test must not be skipped.
const [canCompile] = await db.select(`select pg_jit_available() or version() like '%Debian%'`);

test.runIf(canCompile)('a tick with 30 stored versions compiles nothing', async () => {
  await db.pool.query(`
    select leasehold.resolve_declarations('shop', '{}', '{}', 'process ' || n, 180, p_types => jsonb_build_object('mail', 'mail', 'v' || n, 'mail'))
    from generate_series(1, 29) n;
    analyze leasehold.code_versions`);
  const pool = openPool(
    'jit=on',
    // These two only make a compilation faster.
    'jit_optimize_above_cost=-1',
    'jit_inline_above_cost=-1',
    'session_preload_libraries=auto_explain',
    'auto_explain.log_min_duration=0',
    'auto_explain.log_nested_statements=on',
    'auto_explain.log_level=notice',
  );
  const compiled: string[] = [];
  pool.on('connect', (client) =>
    client.on('notice', ({ message = '' }) => /^JIT:/m.test(message) && compiled.push(message)),
  );
  const mail = defineJob({ type: 'mail', concurrency: 2, cron: '0 0 * * *', run: () => undefined });
  const logger = new RecordingLog();
  const jobs = leasehold({ name: 'shop', database: pool, jobs: [mail], logger, onAlert: () => {} });
  await jobs.runDue();
  expect(await db.select('select count(*)::int from leasehold.code_versions')).toEqual([30]);
  expect(compiled).toEqual([]);

  // Without the setting, this test does see a compilation.
  await pool.query(`begin; alter function leasehold.resolve_declarations reset jit;
    select leasehold.resolve_declarations('shop', '{}', '{}', 'process', 180); rollback`);
  expect(compiled).not.toEqual([]);
});

/** Opens a new session, which has no plans yet. */
function openPool(...settings: string[]): pg.Pool {
  const options = settings.map((setting) => `-c ${setting}`).join(' ');
  const pool = new pg.Pool({ connectionString: db.pgUrl, options, max: 1 });
  onTestFinished(() => pool.end());
  return pool;
}
