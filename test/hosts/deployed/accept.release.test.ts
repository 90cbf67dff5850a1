/** What `npm run accept` creates, refuses and removes. `hosts.alone.test.ts` runs its checks. */
import { spawnSync } from 'node:child_process';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import pg from 'pg';
import { expect, onTestFinished, test, vi } from 'vitest';

import { readIfPresent, ROOT } from '../../../infra/generate/source-files.ts';
import type { Options } from './accept.ts';
import { CHECKS } from './checks.ts';
import { findRun } from './database.ts';
import type { Host, Shell } from './host.ts';
import { createTrial, HOSTS } from './support.ts';

const LONG = { timeout: 300_000 };
const DEPLOYED = 'The test stops after the deployment.';

test('each check quotes the docs', () => {
  const docs = ['README.md', 'docs/README.md', 'docs/run/deploy-cloudflare.md']
    .map((path) => readIfPresent(path))
    .join();
  expect(CHECKS.map(({ promise }) => promise).filter((one) => !docs.includes(one))).toEqual([]);
});

test.for(['cloudflare', 'lambda', 'vercel'] as const)(
  'on %s, a failure of any command can be followed by a repeat or a removal, and shows no secret',
  LONG,
  async (name) => {
    const { account, commands, databaseUrl, read, run, schemas } = await setUp(name);
    for (const kind of ['worker', 'hyperdrive', 'stack', 'bucket', 'project'])
      account.things.set(`${kind} leasehold-accept`, { owner: 'someone else' });
    const before = structuredClone(account.things);
    const expectRemoved = async () => {
      expect(await run({ remove: true })).toMatchObject({ isOk: true });
      expect([account.things, await schemas()]).toEqual([before, []]);
    };
    expect((await run()).output).toContain(DEPLOYED);
    const [deploySteps, size] = [commands.length, account.things.size];
    await expectRemoved();
    const removeSteps = commands.length;

    for (let step = 1; step <= deploySteps; step++) {
      const { output } = await run({}, step);
      expect(output).toContain('The response was lost');
      const report = read(`accept-${name}${name === 'cloudflare' ? '-hyperdrive' : ''}.txt`);
      for (const secret of [new URL(databaseUrl).password, (await findRun(databaseUrl))?.secret])
        expect(output + report + commands.join()).not.toContain(secret ?? databaseUrl);
      await expectRemoved();

      await run({}, step);
      expect((await run()).output).toContain(DEPLOYED);
      expect(account.things.size).toBe(size);
      expect((await run({ remove: true }, step)).isOk).toBe(step > removeSteps);
      await expectRemoved();
    }
  },
);

test('a stack whose creation was rolled back is replaced', LONG, async () => {
  const { account, databaseUrl, run } = await setUp('lambda');
  await run();
  account.get(`stack ${(await findRun(databaseUrl))?.name}`)['StackStatus'] = 'ROLLBACK_COMPLETE';
  expect((await run()).output).toContain(DEPLOYED);
});

test('a new address must answer several times in a row before the checks begin', LONG, async () => {
  const { run } = await setUp('cloudflare');
  // The front's second ping reaches a server that doesn't know the address yet.
  const paths: string[] = [];
  const countPings = () => paths.filter((path) => path === '/front/ping').length;
  const server = createServer(({ url = '' }, response) => {
    paths.push(url);
    const isKnown = url === '/ping' || (url === '/front/ping' && countPings() !== 2);
    response.writeHead(isKnown ? 200 : 404).end('""');
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  onTestFinished(() => void server.close());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const deploy = async () => ({ url, frontUrl: `${url}/front`, concurrency: 1 });
  const { output } = await run({ host: { ...HOSTS.cloudflare, deploy }, short: true });
  expect(output).toContain('/unschedule said 404');
  expect(countPings()).toBe(2 + 3);
});

test("the front gets the free plan's subrequests on either plan", LONG, async () => {
  const { account, read, run } = await setUp('cloudflare');
  expect((await run()).output).toContain(DEPLOYED);
  expect(read('front.json')).toContain('"limits":{"subrequests":50}');
  expect(read('worker.json')).not.toContain('limits');
  account.plan.isFree = true;
  expect((await run()).output).toContain(DEPLOYED);
  expect(read('front.json')).not.toContain('limits');
});

test('Vercel gets a current Next.js, Fluid compute and no login page', LONG, async () => {
  const { account, read, run } = await setUp('vercel');
  await run();
  expect(read('package.json')).toMatch(/"next":"\d+"/);
  const wanted = { resourceConfig: { fluid: true }, ssoProtection: null };
  const project = { settings: JSON.stringify(wanted) };
  expect([...account.things.values()]).toMatchObject([project, project]);
});

test('without an AWS region, the advice is to set one, and not to log in', async () => {
  for (const name of ['AWS_REGION', 'AWS_DEFAULT_REGION']) vi.stubEnv(name, '');
  const { run, shell } = await setUp('lambda');
  const exec: Shell['exec'] = async (command) => {
    if (command.includes('--version')) return '';
    throw new Error(command.includes('configure') ? '' : 'You must specify a region.');
  };
  const { output } = await run({ shell: { ...shell, exec } });
  expect(output).toContain('Set AWS_REGION');
  expect(output).not.toContain('Log in');
});

test('nothing is created without a login, a yes and an empty database', async () => {
  const { account, pool, run, schemas } = await setUp('cloudflare');
  expect((await run({}, 1)).output).toContain('npx wrangler login');
  const declined = await run({ confirm: async () => false });
  expect(declined.output).toMatch(/the Hyperdrive configuration[^]*Nothing was changed/);
  await pool.query('create schema shop; create table shop.users ()');
  expect((await run()).output).toContain('other tables, such as shop.users');
  expect([account.things.size, await schemas()]).toEqual([0, []]);
});

test("someone else's schema is neither used nor dropped, even in place of ours", LONG, async () => {
  const { pool, run, schemas } = await setUp('vercel');
  for (const expected of [['leasehold'], ['leasehold', 'leasehold_accept']]) {
    await pool.query('drop schema if exists leasehold; create schema leasehold');
    for (const remove of [false, true])
      expect((await run({ remove })).output).toContain("didn't create");
    expect(await schemas()).toEqual(expected);
    await pool.query('drop schema leasehold');
    expect((await run()).output).toContain(DEPLOYED);
  }
});

test(
  "a removal needs the run's account and a yes, and spares what others added",
  LONG,
  async () => {
    const { account, pool, run, schemas } = await setUp('vercel');
    await run();
    const host = { ...HOSTS.vercel, findAccount: async () => 'team_2' };
    expect((await run({ host, remove: true })).output).toContain('in the account team_1');
    await run({ remove: true, confirm: async () => false });
    expect(account.things.size).toBe(2);
    await pool.query('create table notes (id text references leasehold_accept.orders)');
    expect((await run({ remove: true })).output).toContain('The schemas were kept');
    await pool.query('alter table notes drop constraint notes_id_fkey');
    await run({ remove: true });
    expect([await schemas(), (await pool.query('table notes')).rows]).toEqual([[], []]);
  },
);

test.for([
  ['lambda', '"sam" is not installed'],
  ['vercel', 'npm i -g vercel'],
  ['cloudflare', 'add --hyperdrive'],
] as const)('the command for %s says what is missing', LONG, ([host, message]) => {
  const { status, stdout, stderr } = spawnSync(
    process.execPath,
    ['test/hosts/deployed/main.ts', host],
    {
      cwd: ROOT,
      env: { PATH: '/nowhere' },
      input: 'postgres://ada:hunter2@db.test/accept\n',
      encoding: 'utf8',
    },
  );
  expect(stdout + stderr).toContain(message);
  expect(stdout + stderr).not.toContain('hunter2');
  expect(status).toBe(1);
});

/** A trial that installs nothing, and stops before the checks. */
async function setUp(name: keyof typeof HOSTS) {
  const trial = await createTrial(name, onTestFinished);
  const { databaseUrl, account } = trial;
  const pool = new pg.Pool({ connectionString: databaseUrl }).on('error', () => undefined);
  onTestFinished(() => pool.end());
  const deploy: Host['deploy'] = async (...args) => {
    await HOSTS[name].deploy(...args);
    throw new Error(DEPLOYED);
  };
  const commands: string[] = [];
  /** @param failAt the number of the command that takes effect, but then fails and prints all secrets */
  const run = (options: Partial<Options> = {}, failAt = 0) => {
    commands.length = 0;
    const exec: Shell['exec'] = async (command, more) => {
      const answer = Promise.resolve().then(() => account.answer(command, more) ?? '');
      if (commands.push(command.join(' ')) !== failAt) return await answer;
      await answer.catch(() => undefined);
      const secrets = [
        databaseUrl,
        new URL(databaseUrl).password,
        (await findRun(databaseUrl))?.secret,
      ];
      throw new Error(`The response was lost: ${secrets.join(' ')}`);
    };
    const [host, shell] = [
      { ...HOSTS[name], deploy },
      { ...trial.shell, exec },
    ];
    return trial.run({ host, shell, hyperdrive: name === 'cloudflare', ...options });
  };
  const schemas = async () => {
    const { rows } = await pool.query<{ nspname: string }>(
      `select nspname from pg_namespace where nspname like 'leasehold%' order by 1`,
    );
    return rows.map(({ nspname }) => nspname);
  };
  return { ...trial, pool, commands, run, schemas };
}
