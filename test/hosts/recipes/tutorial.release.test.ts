/**
 * Follows the tutorial block by block, on the packed package and on workerd. It writes the files, runs the commands, compares the
 * output, and opens the dashboard at each picture. It departs from the page in three ways: the packages are installed as in other
 * tests, the port is a free one, and the last part has no accounts (see `SHELL`).
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import type { Page } from 'playwright-core';
import { expect, onTestFinished, test } from 'vitest';
import { readJsonFile } from '../../../infra/dev/state-folder.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { withBrowser } from '../../dashboard/browser/support/chromium.ts';
import { buildWorker } from '../../support/build-worker.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { Program } from '../../support/program.ts';
import { startSqlEndpoint } from '../../support/sql-endpoint.ts';
import { startWorker } from '../../support/start-worker.ts';
import { OWN_INSPECTOR_PORT } from '../package/support/app.ts';
import { expectPicture, openBrowser, openDevLink, type Picture } from './support/pictures.ts';
import { createTrial, POLLING, type Trial } from './support/trial.ts';

/** It installs an app, and waits for a lease to expire and for a cron. */
const LONG = { timeout: 900_000 };
const BLOCK = /^```(\w+)\n([^]*?)^```$|\]\(screens\/(.+?)\)/gm;
const [setUp, ...blocks] = [...(readIfPresent('docs/tutorial.md') ?? '').matchAll(BLOCK)].map(
  ([, kind = 'picture', code, file = '']) => ({ kind, text: code ?? file }),
);
const EFFECT = /^(?:\w+ing order \S+|The bank is down|Waiting for the carrier)$/gm;
const getEffects = (text: string) => (text.match(EFFECT) ?? []).toSorted();
/** The cron prints this every minute, so we can't count it like the other lines. */
const REPORT = 'Sending the sales report\n';

const job = 'order.fulfil';
const PICTURES: Readonly<Record<string, Picture>> = {
  'tutorial-first-job.png': { shows: /Succeeded\s+order\.fulfil/ },
  'tutorial-retry.png': { job, shows: /Succeeded.*Timeline(?:.*Try again later){2}/s },
  'tutorial-wait.png': { job, shows: /Timeline.*charge.*Done.*warehouse.*Waiting/s },
  'tutorial-undo.png': { job, shows: /Cancelled.*charge\s+Undone/s },
  'tutorial-deployed.png': { job, shows: /Succeeded.*charge.*warehouse.*ship/s },
};

/**
 * The second terminal, which keeps its variables from one block to the next. Without an account, the login does nothing, the
 * deploy is a dry run, and secrets go into files.
 */
const SHELL = `
  touch .variables; . ./.variables; trap 'export -p > .variables' EXIT
  npx() {
    case "$*" in
      'wrangler login') ;;
      'wrangler deploy') command npx "$@" --dry-run --outdir .deployed ;;
      'wrangler secret put '*) mkdir -p .secrets; cat > ".secrets/$4" ;;
      *) command npx "$@" ;;
    esac
  }
  curl() { command curl --no-progress-meter "$@"; }
`;

withBrowser('the tutorial', () => {
  test('each part shows what the page says, and nothing happens twice', LONG, async (context) => {
    const [commands = '', packages = ''] =
      setUp?.text.split(/npm pack[^]*tgz zod |npm i leasehold zod /) ?? [];
    const manifest = { type: undefined, allowScripts: undefined };
    const trial = await createTrial({ packages: packages.trim().split(' '), manifest }, context);
    const reader = new Reader(trial, await openBrowser());
    await reader.run(commands);

    for (const { kind, text } of blocks) {
      if (text === 'npm run dev\n') await reader.restart();
      else if (kind === 'sh') await reader.run(text);
      else if (kind === 'text') await reader.expectOutput(text);
      else if (kind === 'picture') await reader.look(text);
      else if (kind === 'diff') await reader.edit(text);
      else await reader.save(text.slice('// '.length, text.indexOf('\n')), text);
    }
    expect(reader.readEffects()).toHaveLength(22);
    expect(reader.deployedLog.flatMap(getEffects)).toEqual([
      'Charging order 11',
      'Shipping order 11',
    ]);

    await reader.edit(' // src/jobs.ts\n …\n-      undo: refund.job(),\n');
    await expect(reader.run('npx tsx --test test/order.test.ts')).rejects.toThrow(
      '`verify` throws',
    );
  });
});

/* oxlint-disable vitest/no-standalone-expect -- the test calls these methods, but the rule only recognizes functions as helpers */
/** Someone with an editor, two terminals and a browser. */
class Reader {
  readonly deployedLog: string[] = [];
  readonly #trial: Trial;
  readonly #page: Page;
  /** Each `npm run dev` in the first terminal. */
  readonly #runs: Program[] = [];
  /** All that the page has promised for the first terminal so far. */
  #expected = '';
  /** The output of the last block in the second terminal. */
  #printed = '';

  constructor(trial: Trial, page: Page) {
    this.#trial = trial;
    this.#page = page;
  }

  async restart(): Promise<void> {
    this.#runs.at(-1)?.signal('SIGINT');
    await this.#runs.at(-1)?.exit;
    const dev = this.#trial.start(`exec npm run dev -- --port $PORT ${OWN_INSPECTOR_PORT}`);
    this.#runs.push(dev);
    await dev.until('Ready on http://localhost:');
  }

  async run(block: string): Promise<void> {
    const { app, url } = this.#trial;
    let commands = block.replaceAll(':8787', `:${new URL(url).port}`);
    const blank = /(?<=')\S*…\S*(?=')/.exec(block)?.[0];
    if (blank?.startsWith('postgres')) commands = commands.replace(blank, await createNeon());
    else if (blank)
      commands = commands.replace(blank, await startDeployed(app.folder, this.deployedLog));
    this.#printed = await app.run('bash', ['-ec', SHELL + commands]);
  }

  async expectOutput(text: string): Promise<void> {
    if (text === REPORT)
      await expect.poll(() => this.#readLog(), { timeout: 120_000 }).toContain(REPORT);
    else if (getEffects(text).length > 0) this.#expected += text;
    else for (const line of text.split('\n')) expect(this.#printed).toContain(line);
    await expect.poll(() => this.readEffects(), POLLING).toEqual(getEffects(this.#expected));
    const pressesCtrlC = text.endsWith('Waiting for the carrier\n');
    if (!pressesCtrlC) await waitUntilIdle(this.#trial.app.folder);
  }

  async look(file: string): Promise<void> {
    const page = this.#page;
    const address = /^http\S+\/leasehold$/m.exec(this.#printed)?.[0];
    if (address) {
      await page.goto(address);
      await page.getByLabel('Access token').fill(/^\S{40,}$/m.exec(this.#printed)?.[0] ?? '');
      await page.getByRole('button', { name: 'Sign in' }).click();
    } else await openDevLink(page, this.#runs[0] as Program);
    await expectPicture(page, file, PICTURES[file] as Picture);
  }

  /** @param diff begins with the file's own first line, which names it. A line with `…` parts its hunks. */
  async edit(diff: string): Promise<void> {
    const path = diff.slice(' // '.length, diff.indexOf('\n'));
    let text = readFileSync(join(this.#trial.app.folder, path), 'utf8');
    for (const hunk of diff.split(' …\n')) {
      const before = hunk.replaceAll(/^\+.*\n/gm, '').replaceAll(/^./gm, '');
      const after = hunk.replaceAll(/^-.*\n/gm, '').replaceAll(/^./gm, '');
      expect(text.split(before)).toHaveLength(2);
      text = text.replace(before, () => after);
    }
    await this.save(path, text);
  }

  async save(path: string, text: string): Promise<void> {
    const seen = this.#readLog().length;
    this.#trial.app.write({ [path]: text });
    if (this.#runs.length === 0 || !path.startsWith('src/')) return;
    await expect
      .poll(() => this.#readLog().slice(seen), POLLING)
      .toContain('Local server updated and ready');
  }

  readEffects(): string[] {
    return getEffects(this.#readLog());
  }

  #readLog(): string {
    return this.#runs.map((dev) => dev.output()).join('\n');
  }
}

/** Returns the URL of an empty database that speaks Neon's protocol too. */
async function createNeon(): Promise<string> {
  const database = await createTestDatabase({ clock: 'real' });
  onTestFinished(() => database.drop());
  await database.pool.query('drop schema leasehold cascade');
  const url = new URL(database.pgUrl);
  const endpoint = await startSqlEndpoint({
    upstream: { host: url.hostname, port: Number(url.port) },
  });
  onTestFinished(() => endpoint.close());
  url.port = String(endpoint.port);
  return url.href;
}

/** Runs the bundle of the dry run without `leasehold dev`, and with only the secrets that the page has set. Returns its URL. */
async function startDeployed(folder: string, log: string[]): Promise<string> {
  const read = (path: string) => readFileSync(join(folder, path), 'utf8');
  const settings = await buildWorker(
    join(folder, 'dist'),
    undefined,
    join(folder, 'wrangler.jsonc'),
  );
  const secrets = readdirSync(join(folder, '.secrets'));
  const worker = await startWorker({
    build: { ...settings, code: read('.deployed/index.js') },
    env: Object.fromEntries(secrets.map((name) => [name, read(`.secrets/${name}`)])),
    log: (line) => void log.push(line),
  });
  onTestFinished(() => worker.stop());
  return worker.url;
}

/** A handler prints before its work is recorded. Unlike a person, the test could reload the Worker in between. */
async function waitUntilIdle(folder: string): Promise<void> {
  const dev = readJsonFile<{ databaseUrl: string }>(join(folder, '.leasehold/running.json'));
  const client = new pg.Client(dev?.databaseUrl);
  await client.connect();
  const running = 'select job_id from leasehold.job_state where owner is not null';
  try {
    await expect.poll(async () => (await client.query(running)).rowCount, POLLING).toBe(0);
  } finally {
    await client.end();
  }
}
