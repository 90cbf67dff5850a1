/** The command line reads files as editors save them, or says what is wrong with them. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { readSettings } from '../../infra/cli/settings.ts';
import { findAppDatabase } from '../../infra/dev/app-database.ts';
import { guessPort } from '../../infra/dev/dev.ts';
import { useApp } from '../support/app.ts';
import { withCli } from '../support/with-cli.ts';

const cli = await withCli(await useApp());
const BOM = '\uFEFF';
const LOCAL = 'postgres://app:secret@localhost:2/shop';

function createFolder(files: Record<string, string | Buffer>): string {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  for (const [path, text] of Object.entries(files)) writeFileSync(join(folder, path), text);
  return folder;
}

test('a payload, an env file and a token may begin with a byte order mark', async () => {
  const folder = createFolder({
    a: `${BOM}{"to":"Müller"}\r\n`,
    env: `${BOM}DATABASE_URL=${LOCAL}\r\n`,
    token: BOM + cli.token,
  });
  const args = ['enqueue', 'mail', '@a', '--token-file', 'token'];
  const { id } = await cli.json<{ id: string }>(args, { folder });
  expect((await cli.client.api.getJob({ id }))?.payload).toEqual({ to: 'Müller' });
  expect(readSettings({ env: {}, folder }, 'env').variables).toEqual({ DATABASE_URL: LOCAL });
});

test.for([
  ['{\n  "a": 1,\n}', 'a trailing comma before the bracket at line 3, column 1.'],
  ['[1,]', 'a trailing comma before the bracket at line 1, column 4.'],
  ['// mine\n{}', 'invalid comment token at line 1, column 1.'],
  ['{"a" 1}', 'colon expected at line 1, column 6.'],
  ['{}\n{}', 'end of file expected at line 2, column 1.'],
  ['\n', 'it is empty.'],
  ['['.repeat(100_000), 'it is nested deeper than 64 levels.'],
  ['9007199254740993', 'it is a number that JavaScript cannot read exactly; send it as a string.'],
] as const)('bad JSON %# is rejected with its cause', async ([text, cause]) => {
  const { code, err } = await cli.run(['enqueue', 'mail', '@a'], {
    folder: createFolder({ a: text }),
  });
  expect([code, cli.requests]).toEqual([2, []]);
  expect(err).toContain(`The payload cannot be sent as JSON: ${cause}\n`);
});

test.for([
  [['enqueue', 'mail', '@a'], Buffer.from('"Müller"', 'latin1')],
  [['migrate', '--env-file', 'a'], Buffer.from(`${BOM}DATABASE_URL=${LOCAL}`, 'utf16le')],
  [['list', '--token-file', 'a'], Buffer.from(`${BOM}token`, 'utf16le')],
] as const)('%j rejects another encoding', async ([args, a]) => {
  const { code, err } = await cli.run(args, { folder: createFolder({ a }) });
  expect([code, err]).toEqual([2, expect.stringContaining('a is not UTF-8')]);
});

test.for<[string, string | Buffer]>([
  ['.env', `${BOM}DATABASE_URL=${LOCAL}\r\n`],
  ['.env', Buffer.from(`# Müller\nDATABASE_URL=${LOCAL}`, 'latin1')],
  [
    'wrangler.jsonc',
    `${BOM}{ "hyperdrive": [{ "binding": "DB", "localConnectionString": "${LOCAL}" }] }`,
  ],
  ['wrangler.toml', `${BOM}[[hyperdrive]]\r\nbinding = "DB"\r\nlocalConnectionString = '${LOCAL}'`],
  ['wrangler.toml', `hyperdrive = [{ binding = "DB", localConnectionString = "${LOCAL}" }]`],
  [
    'wrangler.toml',
    `  [[ env.dev.hyperdrive ]]\nbinding = "DB" # [a]\n"localConnectionString" = "${LOCAL}"`,
  ],
])('dev finds the database in %s, form %#', ([file, text]) => {
  expect(findAppDatabase(createFolder({ [file]: text }), {}).local?.url).toBe(LOCAL);
});

test('a fault in wrangler.toml is named by its line, without the text', () => {
  const folder = createFolder({ 'wrangler.toml': `name = "a"\nurl = ${LOCAL}` });
  expect(() => findAppDatabase(folder, {})).toThrow(/^(?![^]*secret).*wrangler\.toml, line 2: /);
});

test.for([
  ['dev.port = 9_000', '9000'],
  ['[dev]\n# port = 1\nport = 9000', '9000'],
  ['# [dev]\n# port = 1', '8787'],
] as const)('with %j in wrangler.toml, the port is %s', ([text, port]) => {
  const folder = createFolder({ 'wrangler.toml': text });
  expect(guessPort({ command: ['wrangler', 'dev'], folder, env: {} })).toBe(port);
});

test('a command that dev --fresh has started uses its token, but only on this machine', async () => {
  const env = { LEASEHOLD_TOKEN: '', LEASEHOLD_DEV_TOKEN: cli.token };
  const folder = createFolder({});
  expect(await cli.run(['status'], { env, folder })).toMatchObject({ code: 0 });
  const remote = await cli.run(['status', '--url', 'https://shop.invalid'], { env, folder });
  expect([remote.code, remote.err]).toEqual([2, expect.stringContaining('Set LEASEHOLD_TOKEN')]);
});
