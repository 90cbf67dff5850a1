/** Runs the command line as a process, and checks what every command has in common. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { jwtVerify } from 'jose';
import { afterAll, describe, expect, test } from 'vitest';

import { EXIT } from '../../infra/cli/errors.ts';
import { createSilentProgram } from '../../infra/generate/reference/commands.ts';
import { readIfPresent, ROOT } from '../../infra/generate/source-files.ts';
import { useApp } from '../support/app.ts';
import { withCli } from '../support/with-cli.ts';

const BIN = join(ROOT, 'infra/cli/main.ts');
/** Nothing answers there. */
const NOWHERE = 'http://127.0.0.1:9';

const cli = await withCli(await useApp());
const folder = mkdtempSync(join(tmpdir(), 'leasehold cli '));
afterAll(async () => {
  rmSync(folder, { recursive: true, force: true });
});

describe('the process', () => {
  const env = { PATH: process.env['PATH'], LEASEHOLD_URL: NOWHERE, LEASEHOLD_TOKEN: 'x' };

  test('reports wrong usage on standard error and exits with 2, from any folder', () => {
    const done = spawnSync(BIN, ['lst'], { cwd: folder, env, encoding: 'utf8' });
    expect([done.status, done.stdout]).toEqual([2, '']);
    expect(done.stderr).toContain('Did you mean list?');
    expect(done.stderr).not.toContain('\u001b');
  });

  test('exits without an error when the reader closes the pipe', async () => {
    const running = spawn(BIN, ['--help'], { cwd: folder, env });
    running.stdout.destroy();
    const ended = once(running, 'exit');
    expect(await text(running.stderr)).toBe('');
    expect((await ended)[0]).toBe(0);
  });

  test('prints each message of a stream as it comes, and ends on Ctrl-C', async () => {
    const running = spawn(BIN, ['api', 'follow-event-log'], {
      cwd: folder,
      env: { ...env, LEASEHOLD_URL: cli.url, LEASEHOLD_TOKEN: cli.token },
    });
    const ended = once(running, 'exit');
    const [line] = (await once(createInterface(running.stdout), 'line')) as [string];
    running.kill('SIGINT');
    expect(await ended).toEqual([null, 'SIGINT']);
    expect(JSON.parse(line)).toMatchObject({ event: 'change', data: { events: [] } });
  });
});

describe('every command', () => {
  const names = createSilentProgram().commands.map((command) => command.name());

  test('is one of at most 25: "api" reaches all other calls', () => {
    expect(names).toEqual(expect.arrayContaining(['api', 'get']));
    expect(names.length).toBeLessThanOrEqual(25);
  });

  test.each([
    'cancel --tag a --tag b',
    'retry --queue a --queue=b --dry-run',
    'api put-queue q --weight 1 --weight 2',
  ])('rejects an option whose first value it would ignore: %s', async (line) => {
    const { code, err } = await cli.run(line.split(' '));
    expect([code, err]).toEqual([EXIT.usage, expect.stringContaining('only be specified once')]);
  });

  test('has help', async () => {
    for (const name of names) {
      const { code, out } = await cli.run([name, '--help']);
      expect([name, code]).toEqual([name, 0]);
      expect(out).toContain(`Usage: leasehold ${name}`);
    }
  });

  test('exits with a code that docs/reference/command-line.md lists', () => {
    const page = readIfPresent('docs/reference/command-line.md') ?? '';
    const listed = [...page.matchAll(/^\| (\d+) +\|/gm)].map(([, code]) => Number(code));
    expect(listed).toEqual(Object.values(EXIT));
  });
});

test('--version prints the version of the package', async () => {
  const { version } = JSON.parse(readIfPresent('package.json') ?? '') as { version: string };
  expect(await cli.run(['--version'])).toEqual({ code: 0, out: `${version}\n`, err: '' });
});

describe('the URL and the token', () => {
  test('the --url option wins over the environment', async () => {
    const env = { LEASEHOLD_URL: NOWHERE };
    expect(await cli.run(['list', '--url', `${cli.url}/`], { env })).toMatchObject({ code: 0 });
  });

  test('the URL can have a path', async () => {
    const { code } = await cli.run(['list', '--url', `${cli.url}/leasehold`]);
    expect([code, cli.requests.at(-1)]).toEqual([
      0,
      expect.stringMatching('GET /leasehold/v1/jobs'),
    ]);
  });

  test('a service on this machine gets no token if none is set', async () => {
    const { err } = await cli.run(['list'], { env: { LEASEHOLD_TOKEN: '' } });
    expect(err).toContain('Send a bearer token');
  });

  test('a token file wins over the environment', async () => {
    writeFileSync(join(folder, 'token'), `${cli.token}\n`);
    const env = { LEASEHOLD_TOKEN: 'wrong' };
    const refused = await cli.run(['list'], { env, folder });
    expect(refused).toMatchObject({ code: 1, out: '' });
    expect(refused.err).toContain('unauthenticated');
    const args = ['list', '--token-file', 'token'];
    expect(await cli.run(args, { env, folder })).toMatchObject({ code: 0 });
  });

  test.each([
    [{ LEASEHOLD_URL: 'http://jobs.example.com' }, /read the token/],
    [{ LEASEHOLD_URL: 'jobs.example.com' }, /https:\/\/ URL/],
    [{ LEASEHOLD_URL: 'https://user:pass@jobs.example.com' }, /not include a username/],
    [{ LEASEHOLD_URL: 'https://jobs.example.com', LEASEHOLD_TOKEN: '' }, /LEASEHOLD_TOKEN/],
  ])('%j is refused before a request is sent', async (env, reason) => {
    const result = await cli.run(['list'], { env });
    expect(result).toMatchObject({ code: 2, out: '' });
    expect(result.err).toMatch(reason);
  });

  test('exits with 4 when the service does not answer', async () => {
    const result = await cli.run(['list', '--json'], { env: { LEASEHOLD_URL: NOWHERE } });
    expect(result).toMatchObject({ code: 4, out: '' });
    expect(JSON.parse(result.err)).toMatchObject({ error: { code: 'no_response', status: 0 } });
  });
});

describe('--json', () => {
  test('reports wrong usage as JSON too', async () => {
    const result = await cli.run(['list', '--limit', '0', '--json']);
    expect(result).toMatchObject({ code: 2, out: '' });
    expect(JSON.parse(result.err)).toMatchObject({ error: { code: 'usage' } });
  });

  test('prints an empty list as a JSON document', async () => {
    expect(await cli.json(['list', '--tag', 'nowhere'])).toEqual({
      jobs: [],
      next_cursor: null,
      searched_back_to: null,
    });
  });
});

describe('token', () => {
  const LEASEHOLD_AUTH_SECRET = 'a-secret-for-the-token-command-of-32-bytes';
  const env = { LEASEHOLD_AUTH_SECRET };
  const tokenCommand = ['token', '--scope', 'work read', '--actor', 'agent-7', '--queue', 'emails'];

  async function claimsOf(text: string): Promise<Readonly<Record<string, unknown>>> {
    const { payload } = await jwtVerify(
      text.trim(),
      new TextEncoder().encode(LEASEHOLD_AUTH_SECRET),
    );
    return payload;
  }

  test('is made without a call to the service', async () => {
    const before = cli.requests.length;
    const { code, out, err } = await cli.run(tokenCommand, { env });
    expect([code, err, cli.requests.length]).toEqual([0, '', before]);
    expect(await claimsOf(out)).toMatchObject({
      sub: 'agent-7',
      scope: 'work read',
      queues: ['emails'],
    });
    const made = await cli.json(tokenCommand, { env });
    expect(made).toMatchObject({ actor: 'agent-7', scopes: ['work', 'read'], days: 30 });
  });

  test('by default, it is for all queues and lasts 30 days', async () => {
    const { out } = await cli.run(['token', '--scope', 'operate', '--actor', 'maria'], { env });
    const { iat, exp, ...claims } = await claimsOf(out);
    expect(claims).toEqual({
      aud: 'leasehold',
      sub: 'maria',
      scope: 'operate',
      queues: 'all',
      apps: 'all',
    });
    expect(Number(exp) - Number(iat)).toBe(30 * 86_400);
  });

  test('a secret that the deployment would refuse is refused', async () => {
    const result = await cli.run(tokenCommand, { env: { LEASEHOLD_AUTH_SECRET: 'short' } });
    expect(result).toMatchObject({ code: 2, out: '' });
    expect(result.err).toContain('LEASEHOLD_AUTH_SECRET must be at least 32 bytes.');
  });

  test.each([
    [['token', '--actor', 'x'], /--scope/],
    [['token', '--scope', 'admin', '--actor', 'x'], /"admin" is not a scope/],
    [['token', '--scope', 'enqueue', '--actor', 'x'], /--queue .*--all-queues/],
    [['token', '--scope', 'read'], /--actor/],
    [['token', '--scope', 'read', '--actor', ' x'], /--actor/],
    [[...tokenCommand, '--queue', '..'], /--queue/],
    [[...tokenCommand, '--days', '0'], /--days/],
    [[...tokenCommand, '--days', '3651'], /--days/],
  ])('%j is refused, and the message names the option', async (args, reason) => {
    const result = await cli.run(args, { env });
    expect(result).toMatchObject({ code: 2, out: '' });
    expect(result.err).toMatch(reason);
    expect(result.err).not.toContain(LEASEHOLD_AUTH_SECRET);
  });
});
