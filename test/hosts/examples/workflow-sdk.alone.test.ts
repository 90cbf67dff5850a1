/** docs/examples/workflow-sdk with the packed package: the SDK's own suite, and kills on the emulator for Vercel. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { freePort } from '../../../infra/dev/processes.ts';
import { ROOT } from '../../../infra/dev/state-folder.ts';
import { startFunctions } from '../support/functions/host.ts';
import { advanceClock, resumeClock } from '../../support/clock.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { Program } from '../../support/program.ts';
import { openExample, type Example } from './support/example.ts';

const LONG = { timeout: 600_000 };
const POLLING = { timeout: 90_000, interval: 200 };
const MAILS = ['Welcome, ada!', 'Any questions, ada?'];
/** What the SDK stores for an undisturbed run of the example. */
const STEP = ['step_created', 'step_started', 'step_completed'];
const EVENTS = [
  'run_created',
  'run_started',
  ...STEP,
  'wait_created',
  'wait_completed',
  ...STEP,
  'run_completed',
];

/** The suite brings its own server, which counts the requests to its `flow`. It has no route for Leasehold, and starts no worker. */
const SUITE = {
  'suite/world.test.js': `import { createTestSuite } from '@workflow/world-testing';
createTestSuite('./suite/world.js');`,
  'suite/world.js': `import '${join(ROOT, 'test/support/loopback.cjs')}';
import { createWorld } from '../src/world.ts';

const flow = (request) => fetch('http://127.0.0.1:' + process.env.PORT + new URL(request.url).pathname, request);
process.env.CRON_SECRET = 'secret';
const { world, jobs } = await createWorld(flow, { url: false, maxDuration: 300, waitUntil: () => {} });
// The suite kills its server after each test. If that held the leader's lease, only the host's cron finds a delayed job.
const headers = { authorization: 'Bearer secret' };
setInterval(() => jobs.fetch(new Request('http://localhost/leasehold/cron', { headers })), 5000);
export default world;`,
};

let example: Example;
let dev: Program | undefined;
let devUrl: string;

// `npm run dev` also builds the workflow, for all tests.
beforeAll(async () => {
  example = await openExample('workflow-sdk', [
    '@workflow/world-testing@5.0.0-beta.35',
    'vitest@4.1.12',
  ]);
  const PORT = String(await freePort());
  devUrl = `http://127.0.0.1:${PORT}`;
  dev = example.app.start('npm', ['run', 'dev'], { DATABASE_URL: example.databaseUrl, PORT });
  await dev.until('Listening on');
}, LONG.timeout);

afterAll(async () => {
  dev?.signal('SIGTERM');
  await dev?.exit;
  await example.close();
});

test(
  'the example compiles in strict mode, and runs its workflow in development',
  LONG,
  async () => {
    const readStatus = await signUp(devUrl);
    const args =
      '--strict --module nodenext --types node --noEmit --skipLibCheck --allowImportingTsExtensions dev.ts workflows/welcome.ts';
    expect(await example.app.run(join(ROOT, 'node_modules/.bin/tsc'), args.split(' '))).toBe('');
    await expect.poll(readStatus, POLLING).toBe('completed');
    await example.app.run('npm', ['run', 'migrate'], { DATABASE_URL: example.databaseUrl });
    expect(findMails(dev?.output() ?? '')).toEqual(MAILS);
  },
);

test('all 12 tests of @workflow/world-testing pass', LONG, async () => {
  const { env, column } = await createDatabase();
  example.app.write(SUITE);
  const output = await example.app.run(
    'npx',
    ['vitest', 'run', '--dir=suite', '--reporter=verbose'],
    {
      ...env,
      NO_COLOR: '1',
    },
  );
  expect(output).toContain('12 passed (12)');
  // Each run went through Leasehold.
  expect(await column('select count(*) >= 12 from workflow.workflow_runs')).toEqual([true]);
  expect(
    await column('select id from workflow.workflow_runs except select tag from leasehold.job_tags'),
  ).toEqual([]);
});

test(
  'a run ends although its function is killed between a row and its event, five times',
  LONG,
  async () => {
    const { db, host, column, wake } = await deploy();
    await db.pool.query(`
    create table held as select 'step_completed' as type;
    create function hold() returns trigger language plpgsql as $$
      begin perform pg_sleep(600) from held where held.type = new.type; return new; end $$;
    create trigger hold before insert on workflow.workflow_events for each row execute function hold()`);
    const HELD = `from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'`;
    const readStatus = await signUp(host.url);

    const kills = [
      'step_completed',
      'wait_created',
      'wait_completed',
      'step_started',
      'run_completed',
    ];
    for (const [at, type] of kills.entries()) {
      await expect
        .poll(() => column(`select pid ${HELD}`), { ...POLLING, message: type })
        .toHaveLength(1);
      await host.kill();
      await db.pool.query(`select pg_terminate_backend(pid, 60000) ${HELD}`);
      await db.pool.query('update held set type = $1', [kills[at + 1]]);
      await wake();
    }

    await expect.poll(readStatus, POLLING).toBe('completed');
    // Only the step whose result was lost has run again.
    expect(findMails(host.output())).toEqual([MAILS[0], ...MAILS]);
    expect(await column('select type from workflow.workflow_events order by id')).toEqual(
      EVENTS.toSpliced(3, 0, 'step_started'),
    );
    expect(host.output()).not.toMatch(/cannot_call_itself|self_call_failed|no_wait_until/);
  },
);

test('a sleep ends although its job starts early', LONG, async () => {
  const { host, column, wake, untilAsleep } = await deploy();
  const readStatus = await signUp(host.url);
  await untilAsleep();
  await wake();
  await expect.poll(readStatus, POLLING).toBe('completed');
  expect(await column('select type from workflow.workflow_events order by id')).toEqual(EVENTS);
});

// It changes the build, so it comes last.
test(
  'as the README warns, a deployment with a new first step fails a run that sleeps',
  LONG,
  async () => {
    const { db, host, wake, untilAsleep } = await deploy('paused');
    const readStatus = await signUp(host.url);
    await untilAsleep();
    await host.kill();
    const path = 'workflows/welcome.ts';
    const source = readFileSync(join(example.app.folder, path), 'utf8');
    example.app.write({ [path]: source.replace('await send', `await send('New.'); await send`) });
    await example.app.run('npm', ['run', 'build']);
    // If the build took less time than the run sleeps, its job snoozes for the rest.
    await resumeClock(db.pool);
    await wake();
    await expect.poll(readStatus, POLLING).toBe('failed');
  },
);

async function createDatabase(clock: 'running' | 'paused' = 'running') {
  const db = await createTestDatabase({ clock });
  onTestFinished(() => db.drop());
  const env = { DATABASE_URL: db.pgUrl };
  await example.app.run('node_modules/.bin/bootstrap', [], env);
  const column = async (text: string): Promise<unknown[]> =>
    (await db.pool.query<unknown[]>({ text, rowMode: 'array' })).rows.flat();
  return { db, env, column };
}

async function deploy(clock?: 'paused') {
  const { db, env, column } = await createDatabase(clock);
  const host = await startFunctions('vercel', example.app.folder, 'src/index.ts', env);
  onTestFinished(() => host.stop());
  return {
    db,
    host,
    column,
    /** Lets all leases and delays end, and calls the cron. */
    wake: () => advanceClock(db.pool, '2 min').then(host.cron),
    /** The run's first job has ended. */
    untilAsleep: () =>
      expect.poll(() => column('select 1 from leasehold.finished_jobs'), POLLING).toContain(1),
  };
}

/** Starts a run. Returns a function that reads its status. */
async function signUp(url: string): Promise<() => Promise<string>> {
  const id = await (
    await fetch(`${url}/signup`, { method: 'POST', body: '{"email":"ada"}' })
  ).text();
  expect(id).toMatch(/^wrun_/);
  return async () => await (await fetch(`${url}/runs/${id}`)).text();
}

function findMails(output: string): string[] {
  return output.split('\n').filter((line) => MAILS.includes(line));
}
