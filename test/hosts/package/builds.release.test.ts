/** The package in the builds that people have: emitted declarations, two copies, CommonJS and Jest. */
import { cpSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { createTestDatabase } from '../../support/database.ts';
import { ROOT } from '../../../infra/generate/source-files.ts';
import { createApp, type App } from './support/app.ts';

const LONG_MS = 240_000;
const COMPILERS = {
  'TypeScript 5': 'node_modules/typescript/bin/tsc',
  'TypeScript 7': join(ROOT, 'node_modules/.bin/tsc'),
};
const STRICT = ['--strict', '--skipLibCheck', '--target', 'es2022', '--types', 'node'];
const ENTRIES = globSync('{functions/package,infra/package/entries}/*.ts', { cwd: ROOT })
  .filter((file) => !file.endsWith('-in-node.ts'))
  .map((file) => `leasehold/${basename(file, '.ts')}`.replace('/index', ''));

let app: App;
beforeAll(async () => {
  app = await createApp({}, [
    'zod',
    'typescript@5.9.3',
    '@types/node@24.19.4',
    'jest@30.5.2',
    'ai@7.1.5',
  ]);
  // With the same name and version, TypeScript would take both for one.
  const other = join(app.folder, 'node_modules/other');
  cpSync(join(app.folder, 'node_modules/leasehold'), other, { recursive: true });
  const manifest = readFileSync(join(other, 'package.json'), 'utf8');
  writeFileSync(
    join(other, 'package.json'),
    manifest.replace(/"version": "[^"]+"/, '"version": "9.9.9"'),
  );
}, LONG_MS);
afterAll(() => app.remove());

async function createDatabase(): Promise<{ DATABASE_URL: string }> {
  const db = await createTestDatabase({ clock: 'running' });
  onTestFinished(() => db.drop());
  return { DATABASE_URL: db.pgUrl };
}

const JOB = `defineJob({ type: 'mail', schema: z.object({ to: z.string() }), run: async (job, ctx) => {
  await ctx.step('send', () => job.payload.to);
  if (job.payload.to === 'nobody') throw new PermanentError('No.', { code: 'no_address' });
} })`;

describe('the package in the build of an app', { timeout: LONG_MS }, () => {
  describe.for(['mts', 'cts'])('in a .%s file', (ending) => {
    test.for(Object.entries(COMPILERS))(
      '%s emits declarations for all that our entries return',
      async ([, tsc]) => {
        const emitted = await emitDeclarations(
          tsc,
          ending,
          `${ENTRIES.map(exportAll).join('\n')}
import { z } from 'zod';
import { defineEvent, defineJob, PermanentError } from 'leasehold';
import { leasehold } from 'leasehold/node';
import { createClient } from 'leasehold/client';
export const mail = ${JOB};
export const jobs = leasehold({ jobs: [mail] });
export const { enqueue, transaction, handler, runDue, start } = jobs;
export const client = createClient<typeof jobs>({ url: '', token: '' });
export const { api } = client;
export const listed = client.api.listJobs({});
export const read = client.api.getJob({ id: '' });
export const event = defineEvent({ type: 'e' }).event();
export const published = jobs.publish(defineEvent({ type: 'e' }));
export const request = mail.job({ to: '' });
export const copy = { ...mail };
export const flow = defineJob({ type: 'flow', run: (_job, ctx) => ctx.call('mail', mail, { to: '' }) });
export const status = jobs.get(mail, '');
export const getResult = async () => jobs.result(await jobs.enqueue(mail, { to: '' }));
export const useContext = (ctx: import('leasehold').JobContext) => [{ ...ctx }, call(ctx)] as const;`,
        );
        expect(emitted).not.toContain('node_modules');
        // Whoever imports these declarations must find all that they name.
        const check = '--strict --target esnext --types node --module nodenext --noEmit'.split(' ');
        const checking = app.start(tsc, [...check, `out/emit.d.${ending}`]);
        await checking.exit;
        expect(checking.output().match(/^out\/.*/gm)).toBeNull();
      },
    );
  });

  // The compiler can name a type only through an entry that it has loaded.
  test.for(ENTRIES)('an app that imports only %s emits its declarations', async (entry) => {
    const emitted = await emitDeclarations(COMPILERS['TypeScript 7'], 'mts', exportAll(entry, 0));
    expect(emitted).not.toContain('node_modules');
  });

  test('two copies understand each other, in types and when a job runs', async () => {
    app.write({
      'copies.ts': `import { z } from 'zod';
import { defineJob, PermanentError, type JobContext } from 'other';
import { defineJob as defineOurs } from 'leasehold';
import { leasehold } from 'leasehold/node';
const mail = ${JOB};
const spawn = (ctx: JobContext) => ctx.spawn('mails', [mail.job({ to: 'nobody' })]);
const parent = defineOurs({ type: 'parent', run: (_, ctx) => spawn(ctx) });
const jobs = leasehold({ jobs: [mail, parent] });
await jobs.enqueue(parent);
const { id } = await jobs.enqueue(mail, { to: 'nobody' });
const { succeeded, failed } = await jobs.runDue();
console.log(succeeded, failed, (await jobs.get(id))?.state);
try {
  leasehold({ jobs: [{ ...mail, '~format': 2 }] });
} catch (error) {
  console.log(String(error));
}`,
    });
    for (const tsc of Object.values(COMPILERS))
      await app.run(tsc, [...STRICT, '--module', 'nodenext', '--noEmit', 'copies.ts']);
    expect(await app.run('node', ['copies.ts'], await createDatabase())).toMatch(
      /^1 2 dead\n.*a different version.*npm ls leasehold/m,
    );
  });

  test.for(['commonjs', 'node16'])(
    'an app in CommonJS compiles with "module": "%s", and runs a job',
    async (module) => {
      app.write({
        'old/package.json': '{}',
        'old/main.ts': `import { z } from 'zod';
import { defineEvent, defineJob, PermanentError } from 'leasehold';
import { migrate } from 'leasehold/migrate';
import { leasehold } from 'leasehold/node';
const mail = ${JOB};
const jobs = leasehold({ jobs: [mail] });
void (async () => {
  await migrate({ connectionString: process.env.DATABASE_URL });
  await jobs.enqueue(mail, { to: 'ada' });
  const dashboard = await jobs.fetch(new Request('http://localhost/leasehold'));
  console.log((await jobs.runDue()).succeeded, dashboard.status);
})();`,
      });
      await app.run(COMPILERS['TypeScript 5'], [
        ...STRICT,
        '--module',
        module,
        '--esModuleInterop',
        'old/main.ts',
      ]);
      expect(
        await app.run(
          'node',
          ['--no-experimental-require-module', 'old/main.js'],
          await createDatabase(),
        ),
      ).toBe('1 200\n');
    },
  );

  test('Jest needs no settings', async () => {
    app.write({
      'mail.test.cjs': `const { z } = require('zod');
const { defineJob, PermanentError } = require('leasehold');
const { leasehold } = require('leasehold/node');
const { runOnce } = require('leasehold/testing');
const mail = ${JOB};
test('alone', () => expect(runOnce(mail, { to: 'nobody' })).rejects.toThrow(PermanentError));
test('with a database', async () => {
  const jobs = leasehold({ jobs: [mail] });
  await jobs.enqueue(mail, { to: 'ada' });
  expect(await jobs.runDue()).toMatchObject({ succeeded: 1 });
}, 60000);`,
    });
    expect(await app.run('npx', ['jest', 'mail.test.cjs'], await createDatabase())).toContain(
      '2 passed',
    );
  });
});

test(
  'adding and running a job loads neither the HTTP API, the dashboard, nor zod',
  { timeout: LONG_MS },
  async () => {
    app.write({
      'loads.js': `import { registerHooks } from 'node:module';
import { readFileSync } from 'node:fs';
// Each loaded file, with the comments in which esbuild names the libraries that it has bundled there.
const loaded = [];
registerHooks({ load: (url, context, next) => (url.startsWith('file:') && loaded.push(url + readFileSync(new URL(url), 'utf8').match(/^\\/\\/ node_modules.*/gm)), next(url, context)) });
const { defineJob } = await import('leasehold');
const report = () => console.log(['/zod/', '/hono/', '/_app-'].filter((part) => loaded.some((url) => url.includes(part))).length);
await import('leasehold/serverless');
const { leasehold } = await import('leasehold/node');
const ping = defineJob({ type: 'ping', run: () => undefined });
const jobs = leasehold({ jobs: [ping], queues: { ping: { concurrency: 2 } } });
await jobs.enqueue(ping);
await jobs.runDue();
report();
await jobs.fetch(new Request('http://localhost/leasehold'));
report();`,
    });
    expect(await app.run('node', ['loads.js'], await createDatabase())).toBe('0\n3\n');
  },
);

describe('the installed command line', { timeout: LONG_MS }, () => {
  test('prints its version', async () => {
    const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as {
      version: string;
    };
    expect(await app.run('npx', ['leasehold', '--version'])).toBe(`${version}\n`);
  });

  test.for([
    [[], 200],
    [['--read-only'], 403],
  ] as const)(
    'dashboard %j opens the dashboard of a database, only for its link',
    async ([flags, status]) => {
      const db = await createTestDatabase({ clock: 'running' });
      await db.pool.query(
        `select leasehold.check_environment('production'), leasehold.enqueue(leasehold.new_job_id(), 'mail', 'mail', '{}')`,
      );
      const dashboard = app.start('npx', ['leasehold', 'dashboard', ...flags], {
        DATABASE_URL: db.pgUrl,
      });
      onTestFinished(async () => {
        dashboard.signal('SIGINT');
        await dashboard.exit;
        await db.drop();
      });
      await dashboard.until('Ctrl-C');
      const [link = '', url] = /(http:\S+)\?\S+/.exec(dashboard.output()) ?? [];
      const signIn = async (address: string): Promise<string> =>
        (await fetch(address, { redirect: 'manual' })).headers.get('set-cookie')?.split(';')[0] ??
        '';
      expect(await signIn(`${link}x`)).toBe('');
      const cookie = await signIn(link);
      for (const wrong of ['', `${cookie}x`])
        expect((await fetch(`${url}/v1/overview`, { headers: { cookie: wrong } })).status).toBe(
          401,
        );
      expect(
        await (await fetch(`${url}/v1/overview`, { headers: { cookie } })).json(),
      ).toMatchObject({ queues: [{ name: 'mail' }] });
      const pause = async (site: string): Promise<number> => {
        const headers = { cookie, 'sec-fetch-site': site, 'content-type': 'application/json' };
        return (await fetch(`${url}/v1/queues/mail/pause`, { method: 'POST', headers, body: '{}' }))
          .status;
      };
      expect([await pause('same-site'), await pause('same-origin')]).toEqual([403, status]);
    },
  );
});

/** Code that exports each export of an entry, what each function returns, each member of that, and what those return. */
function exportAll(entry: string, at: number): string {
  return `import * as m${at} from '${entry}';
export const values${at} = { ...m${at} };
export const results${at} = call(m${at});
export const methods${at} = spread(results${at});
export const members${at} = open(results${at});
export const inner${at} = open(members${at});`;
}

async function emitDeclarations(tsc: string, ending: string, code: string): Promise<string> {
  app.write({
    [`emit.${ending}`]: `${code}
type Result<F> = F extends (...args: never) => infer R ? Awaited<R> : F;
declare function call<M>(module: M): { [K in keyof M]: Result<M[K]> };
declare function open<M>(module: M): { [K in keyof M]: { [P in keyof M[K]]: Result<M[K][P]> } };
declare function spread<M>(module: M): { [K in keyof M]: { [P in keyof M[K]]: M[K][P] } };`,
  });
  const options = '--module nodenext --declaration --emitDeclarationOnly --outDir out'.split(' ');
  expect(await app.run(tsc, [...STRICT, ...options, `emit.${ending}`])).toBe('');
  return readFileSync(join(app.folder, `out/emit.d.${ending}`), 'utf8');
}
