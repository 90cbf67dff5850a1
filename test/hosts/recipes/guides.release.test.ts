/** The samples from which the guides teach do what their pages say, on the packed package. Each run is a new process. */
import { expect, onTestFinished, test } from 'vitest';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { advanceClock } from '../../support/clock.ts';
import { createTestDatabase } from '../../support/database.ts';
import { installRecipe, LONG } from './support/recipe.ts';

const IMPORTS = `
import { appendFileSync, readFileSync } from 'node:fs';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';
import { z } from 'zod';
const argument = process.argv[2];
`;

const getSamples = (page: string, language = 'ts') =>
  samplesOf({ text: readIfPresent(`docs/${page}.md`) ?? '' }, language).map(({ text }) =>
    text.replaceAll(/^(?:import|declare) .*\n/gm, ''),
  );
const withOrder = (sample: string | undefined, job: string) => `${sample}
const jobs = leasehold({ jobs: [${job}] });
if (argument) await jobs.enqueue(${job}, { orderId: argument });`;

async function install(scripts: readonly string[]) {
  const db = await createTestDatabase();
  onTestFinished(() => db.drop());
  const files = scripts.map(
    (code, at) => [`${at}.ts`, `${IMPORTS}${code}\nawait jobs.runDue(); process.exit();`] as const,
  );
  const app = await installRecipe(Object.fromEntries(files), []);
  /** Returns what the script prints, without our own log. */
  return async (after: Parameters<typeof advanceClock>[1], script: number, argument = '') => {
    await advanceClock(db.pool, after);
    const output = await app.run('node', [`${script}.ts`, argument], { DATABASE_URL: db.pgUrl });
    return output.replaceAll(/^\{.*\n/gm, '');
  };
}

test('workflows: the handler starts twice, and charges once', LONG, async () => {
  const run = await install([
    `const bank = { charge: () => ({ id: 'ch_1' }) }, shop = { ship() {} };
    ${withOrder(getSamples('guides/workflows')[0], 'fulfilOrder')}`,
  ]);
  expect((await run('0 s', 0, '42')) + (await run('3 days', 0))).toBe(
    getSamples('guides/workflows', 'text')[0],
  );
});

test('versioning: an old order skips the new check, and gets the new invoice', LONG, async () => {
  const run = await install(
    getSamples('run/versioning')
      .slice(0, 2)
      .map((sample) => withOrder(sample, 'fulfilOrder')),
  );
  const days = [
    await run('0 s', 0, 'A'),
    await run('1 day', 1, 'B'),
    await run('2 days', 1),
    await run('1 day', 1),
  ];
  expect(days.join('')).toBe(getSamples('run/versioning', 'text')[0]);
});

test('idempotency: after a crash, only the first sample charges twice', LONG, async () => {
  const bank = `
    const knows = (key) => readFileSync('ledger', { encoding: 'utf8', flag: 'a+' }).includes(key);
    const bank = {
      find: (key) => (console.log('looked up'), knows(key)),
      charge(_order, { idempotencyKey = crypto.randomUUID() } = {}) {
        console.log(knows(idempotencyKey) ? 'repeated' : 'charged');
        appendFileSync('ledger', idempotencyKey);
        if (argument) process.exit();
        return {};
      },
    };`;
  const end = `await jobs.runDue(); console.log((await jobs.list()).jobs[0].state);`;
  const run = await install(
    getSamples('guides/idempotency')
      .filter((sample) => sample.includes('const chargeCard'))
      .slice(0, 4)
      .map((sample) => bank + withOrder(sample, 'chargeCard') + end),
  );
  for (const [at, retry] of ['charged\n', 'repeated\n', 'looked up\n', ''].entries()) {
    expect(await run('1 hour', at, '42')).toBe('charged\n');
    expect(await run('1 hour', at)).toBe(`${retry}succeeded\n`);
  }
});

test('retries: a job without retries survives a crash, and dies of an error', LONG, async () => {
  const [options] = /maxAttempts: 3, [^`]*/.exec(readIfPresent('docs/reference/retries.md') ?? '')!;
  const run = await install([
    `const convertDocument = defineJob({ type: 'convert', ${options}, run: convert });
    function convert() {
      console.log('converting');
      if (argument) process.exit();
      throw new Error('Broken.');
    }
    const jobs = leasehold({ jobs: [convertDocument] });
    if (argument) await jobs.enqueue(convertDocument);`,
  ]);
  expect(await run('0 s', 0, '7')).toContain('converting');
  expect(await run('1 hour', 0)).toContain('converting');
  expect(await run('1 hour', 0)).not.toContain('converting');
});
