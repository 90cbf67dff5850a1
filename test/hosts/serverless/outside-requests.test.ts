/** Each case is a process of its own, so its end shows that nothing goes on in the background. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { afterAll, beforeEach, expect, onTestFinished, test } from 'vitest';

import { breaksInvariant } from '../../support/audit.ts';
import { addJob } from '../../support/sql/lease-core.ts';
import { createTestDatabase } from '../../support/database.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';

const db = await createTestDatabase({ clock: 'running' });
afterAll(() => db.drop());
beforeEach(async () => {
  breaksInvariant('accepted_is_kept');
  await db.pool.query('delete from leasehold.job_state');
  await addJob(db.sql, { queue: 'mail', type: 'mail' });
});

const PACKAGE = new URL('../../../functions/package/', import.meta.url).href;
const THROWS = `waitUntil() { throw new Error('No request.'); }, maxDuration: 60`;

async function runScript(code: string, env = {}, entry = 'serverless'): Promise<string> {
  const script = `import { defineJob } from '${PACKAGE}index.ts';
    import { leasehold } from '${PACKAGE}${entry}.ts';
    const job = defineJob({ type: 'mail', run() {} });
    const create = (options) => leasehold({ jobs: [job], ...options });
    ${code}`;
  const { stdout, stderr } = await promisify(execFile)(
    process.execPath,
    ['--input-type=module', '-e', script],
    { env: { DATABASE_URL: db.pgUrl, ...env }, timeout: 25_000 },
  );
  return stdout + stderr;
}

/** The attempts of each unfinished job. */
const readAttempts = async (): Promise<number[]> =>
  (await db.pool.query<{ attempt: number }>('select attempt from leasehold.job_state')).rows.map(
    ({ attempt }) => attempt,
  );

test.for([
  ['a script', 'const jobs = create()', {}],
  ['a script in development', 'const jobs = create()', { NODE_ENV: 'development' }],
  ['the top level on Vercel', 'const jobs = create()', { VERCEL_REGION: 'iad1' }],
  ['the top level on Netlify', 'globalThis.Netlify = { context: null }; const jobs = create()', {}],
  ['code whose waitUntil throws', `const jobs = create({ ${THROWS} })`, {}],
] as const)('%s adds its job, claims none, and says so once', async ([, create, env]) => {
  const output = await runScript(`${create}; await jobs.enqueue(job); await jobs.wake();`, env);
  expect(await readAttempts()).toEqual([0, 0]);
  expect(output.match(/outside_of_request/g)).toHaveLength(1);
});

test('a script wakes the deployment', async () => {
  const deployment = await startLoopbackServer();
  onTestFinished(() => deployment.close());
  const calls: unknown[] = [];
  deployment.serve((request, response) => {
    calls.push(request.url);
    response.writeHead(202).end();
  });
  const code = `await create({ url: '${deployment.url('')}' }).enqueue(job)`;
  expect(await runScript(code, { CRON_SECRET: 'secret' })).toBe('');
  expect(calls).toContain('/leasehold/cron');
  expect(await readAttempts()).toEqual([0, 0]);
});

test('a script runs jobs with runDue', async () => {
  await runScript('await create().runDue()');
  expect(await readAttempts()).toEqual([]);
});

test.for([
  ['no_wait_until', ''],
  ['wait_until_failed', THROWS],
] as const)(
  'a request to a plain server runs its job, and logs %s once',
  async ([event, options]) => {
    // A poke runs one job, and the one from SQL has had no wake-up.
    breaksInvariant('accepted_is_kept');
    await db.pool.query('delete from leasehold.job_state');
    const output = await runScript(`import { createServer } from 'node:http';
    const jobs = create({ ${options} });
    const server = createServer(async (_, response) => response.end((await jobs.enqueue(job)).id));
    await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
    await jobs.result(await (await fetch('http://127.0.0.1:' + server.address().port)).text());
    process.exit();`);
    expect(output.split(event)).toHaveLength(2);
  },
);

test.for([
  ['node', { NEXT_PHASE: 'phase-production-build' }],
  ['serverless', { TSS_PRERENDERING: 'true', NODE_ENV: 'development' }],
  ['lambda', { IS_RR_BUILD_REQUEST: 'yes' }],
] as const)('with leasehold/%s, a build changes nothing', async ([entry, env]) => {
  const code = `const jobs = create();
    await jobs.start?.();
    const id = crypto.randomUUID();
    const calls = await Promise.allSettled([jobs.enqueue(job), jobs.enqueue([job.job()]), jobs.transaction({}, () => {}),
      jobs.runDue(), jobs.wake(), jobs.cancel(id), jobs.sendSignal(id, 'go'), jobs.queues.pause(job), jobs.schedules.delete('a')]);
    for (const { reason } of calls) console.log(reason?.message);`;
  expect((await runScript(code, env, entry)).match(/A build cannot/g)).toHaveLength(9);
  expect(await readAttempts()).toEqual([0]);
});
