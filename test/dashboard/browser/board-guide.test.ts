/** Follows docs/guides/task-board.md on the service: its commands in bash, and its clicks in Chromium. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { ROOT } from '../../../infra/generate/source-files.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import { AUTH_SECRET } from '../../hosts/support/host.ts';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { startProgram, type Program } from '../../support/program.ts';
import { withBrowser } from './support/chromium.ts';
import { createServiceHarness, type ServiceHarness } from './support/dashboard-harness.ts';
import { faultsOf } from './support/windows.ts';

const GUIDE = readFileSync(join(ROOT, 'docs/guides/task-board.md'), 'utf8');
/** The names that `npm start` gives to its token file and to its sign-in link. */
const TERMINAL = { subject: 'local-developer', scopes: SCOPES };
const BROWSER = { subject: 'developer' };

withBrowser('the guide to the task board', () => {
  let dashboard: ServiceHarness;
  let folder: string;
  beforeAll(async () => {
    dashboard = await createServiceHarness();
    folder = mkdtempSync(join(tmpdir(), 'leasehold-board-'));
    // What the reader has after `npm start`.
    mkdirSync(join(folder, '.leasehold'));
    const header = `authorization: Bearer ${await dashboard.deployment.token(TERMINAL)}\n`;
    writeFileSync(join(folder, '.leasehold/authorization'), header);
    const cli = `"${process.execPath}" "${join(ROOT, 'infra/cli/main.ts')}"`;
    writeFileSync(join(folder, 'package.json'), JSON.stringify({ scripts: { cli } }));
    writeFileSync(join(folder, 'shell'), '');
  });
  afterAll(async () => {
    await dashboard.close();
    rmSync(folder, { recursive: true });
  });

  /** Starts commands with the variables and functions that earlier commands defined. */
  function start(commands: string): Program {
    const script = `set -ae -o pipefail; . ./shell
      ${commands.replace('http://127.0.0.1:8787', dashboard.api)}
      { export -p; declare -f; } >shell`;
    const env = { PATH: process.env['PATH'], HOME: folder, LEASEHOLD_AUTH_SECRET: AUTH_SECRET };
    const program = startProgram('bash', ['-c', script], { cwd: folder, env });
    onTestFinished(() => program.signal('SIGKILL'));
    return program;
  }

  /** Runs a section's commands, which must print what the section shows. */
  async function follow(heading: string): Promise<void> {
    const program = start(getSample(heading, 'sh'));
    if ((await program.exit) !== 0) throw new Error(`${heading}: ${program.output()}`);
    expect(program.output()).toContain(getSample(heading, 'text'));
  }

  test(
    'S2.4 a task goes from curl through an agent and three failures to a person',
    { timeout: 180_000 },
    async () => {
      const { page, complaints } = await dashboard.person(BROWSER, { reducedMotion: 'reduce' });
      const press = (name: string) => page.getByRole('button', { name, exact: true }).click();
      const region = (name: string) => page.getByRole('region', { name });
      const openBoard = async () => {
        await page.goto('/dashboard');
        await page.getByRole('link', { name: 'Take a task from refunds' }).click();
      };
      await follow('Create the board');
      await follow('Add a task');
      await openBoard();
      await follow('An agent claims it');
      await region('In progress').getByText('agent-7').waitFor();
      await follow('The next agent reads the history');
      await follow('It fails three times');

      await page.getByRole('link', { name: 'Needs a person' }).first().click();
      expect(await region('Failed attempts').innerText()).toMatch(
        /1 by agent-7\s+I refunded.*2 by agent-7\s+Card 2.*3 by agent-7\s+The bank/s,
      );
      expect(await faultsOf(page, 'board-escalated')).toEqual([]);
      await press('I did it myself…');
      await page.getByRole('dialog').getByLabel('Result').fill('Refunded to both cards.');
      await press('Complete the job');
      await page.getByText('No job needs a person').waitFor();

      await follow('Read the event log');
      await page.goto('/dashboard/jobs');
      await page.getByRole('link', { name: 'refund.review' }).click();
      await region('Timeline').getByText('developer', { exact: true }).waitFor();
      expect(await faultsOf(page, 'board-history')).toEqual([]);

      await follow('Take a task yourself');
      await openBoard();
      await press('Take the next task');
      await region('Details').getByText('1044').waitFor();
      await page
        .getByLabel('Result, or why it failed')
        .fill('Sent the right tea. No refund needed.');
      await region('In progress').getByText('developer (you)').waitFor();
      await page.getByRole('heading', { name: 'In progress 2' }).waitFor();
      expect(await faultsOf(page, 'board-taken')).toEqual([]);

      const command = getSample('Follow the event stream', 'sh').trim();
      const stream = start(command);
      await stream.until('"jobs":');
      const [, position] = /^id: (.+)$/m.exec(stream.output()) ?? [];
      await press('Complete');
      await stream.until('"type":"completed"');
      await start(`${command} -H 'Last-Event-ID: ${position}'`).until('"type":"completed"');
      expect(complaints).toEqual([]);
    },
  );
});

/** Returns a section's code in one language, or an empty string if it has none. */
function getSample(heading: string, language: string): string {
  const text = GUIDE.split('\n## ').find((section) => section.startsWith(heading));
  if (text === undefined) throw new Error(`The guide has no section "${heading}".`);
  return samplesOf({ text }, language)
    .map((sample) => sample.text)
    .join('');
}
