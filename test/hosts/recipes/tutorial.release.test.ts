/** Follows the tutorial block by block, on the packed package: it writes the files, runs the commands, and compares the output. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { expect, onTestFinished, test } from 'vitest';
import { freePort } from '../../../infra/dev/processes.ts';
import { readJsonFile } from '../../../infra/dev/state-folder.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { Program } from '../../support/program.ts';
import { installRecipe } from './support/recipe.ts';

/** It installs an app, starts it eleven times, and waits for a lease to expire and for a cron. */
const LONG = { timeout: 600_000 };
const page = { text: readIfPresent('docs/tutorial.md') ?? '' };
const [setUp, ...blocks] = ['ts', 'sh', 'text']
  .flatMap((language) => samplesOf(page, language).map((sample) => ({ language, ...sample })))
  .toSorted((a, b) => a.line - b.line);
const getEffects = (text: string) =>
  (text.match(/^(?:\w+ing order \d+|The bank is down)$/gm) ?? []).toSorted();
/** The cron prints this every minute, so we can't count it like the other lines. */
const REPORT = 'Sending the sales report';

/** A handler prints before its work is recorded, and at Ctrl-C `tsx` kills a process that has not reacted within 60 ms. */
async function waitUntilIdle(folder: string, url: string | undefined): Promise<void> {
  const dev = readJsonFile<{ databaseUrl: string }>(join(folder, '.leasehold/running.json'));
  const client = new pg.Client(url ?? dev?.databaseUrl);
  await client.connect();
  const running = 'select job_id from leasehold.job_state where owner is not null';
  try {
    await expect
      .poll(async () => (await client.query(running)).rowCount, { timeout: 60_000 })
      .toBe(0);
  } finally {
    await client.end();
  }
}

test('each part of the tutorial prints what its page says, and nothing twice', LONG, async () => {
  const [commands = '', packages = ''] =
    setUp?.text.split(/npm pack[^]*tgz zod |npm i leasehold zod /) ?? [];
  const app = await installRecipe({}, packages.trim().split(' '));
  await app.run('bash', ['-ec', commands]);
  const production = await createTestDatabase({ clock: 'real' });
  onTestFinished(() => production.drop());
  await production.pool.query('drop schema leasehold cascade');

  const env: Record<string, string> = { PORT: String(await freePort()) };
  const servers: Program[] = [];
  const stop = async () => {
    servers.at(-1)?.signal('SIGINT');
    await servers.at(-1)?.exit;
  };
  onTestFinished(stop);
  const readEffects = () => getEffects(servers.map((server) => server.output()).join('\n'));
  let [expected, printed, crashes] = ['', '', false];
  const waitForReport = async () => {
    await expect.poll(() => servers.at(-1)?.output(), { timeout: 120_000 }).toContain(REPORT);
  };
  const expectOutput = async (text: string) => {
    expected += text;
    if (text.includes(REPORT)) await waitForReport();
    await expect.poll(readEffects, { timeout: 90_000 }).toEqual(getEffects(expected));
    const others = text
      .split('\n')
      .filter((line) => line !== REPORT && getEffects(line).length === 0);
    expect(others.filter((line) => !printed.includes(line))).toEqual([]);
    if (crashes) await servers.at(-1)?.exit;
    else await waitUntilIdle(app.folder, env['DATABASE_URL']);
  };

  for (const { language, text } of blocks) {
    if (language === 'ts') app.write({ [text.slice('// '.length, text.indexOf('\n'))]: text });
    else if (language === 'text') await expectOutput(text);
    else if (/npm run dev|src\/server\.ts/.test(text)) {
      await stop();
      crashes = text.includes('CRASH');
      servers.push(app.start('bash', ['-c', text], env));
      await servers.at(-1)?.until('Ready.');
    } else {
      if (text.includes('migrate')) env['DATABASE_URL'] = production.pgUrl;
      printed = await app.run('bash', ['-ec', text.replace(':3000', `:${env['PORT']}`)], env);
    }
  }
  expect(readEffects()).toHaveLength(22);

  const jobs = readFileSync(join(app.folder, 'src/jobs.ts'), 'utf8');
  app.write({ 'src/jobs.ts': jobs.replace('undo: refund.job(),', '') });
  await expect(app.run('npx', ['tsx', '--test', 'test/order.test.ts'])).rejects.toThrow(
    '`verify` throws',
  );
});
