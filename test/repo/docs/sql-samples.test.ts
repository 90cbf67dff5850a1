/** The SQL in the guides and the reference runs, also where it stands in Python. */
import { afterAll, expect, test } from 'vitest';
import { createTestDatabase } from '../../support/database.ts';
import { pages, samplesOf } from './support/pages.ts';

const guides = pages().filter(({ path }) => /^docs\/(guides|reference)\//.test(path));

const db = await createTestDatabase();
await db.pool.query('create table orders (id text, email text)');
afterAll(async () => {
  await db.pool.query('drop user if exists billing');
  await db.drop();
});

test('each SQL sample runs', async () => {
  const samples = guides.flatMap((page) => samplesOf(page, 'sql'));
  expect(samples.length).toBeGreaterThan(5);
  for (const { text } of samples) await db.pool.query(text);
});

test('each statement in Python fits its SQL function', async () => {
  const statements = guides
    .flatMap((page) => samplesOf(page, 'python'))
    .flatMap(({ text }) => [...text.matchAll(/"((?:select|insert) [^"]+)"/g)])
    .map(([, statement = '']) => statement);
  expect(statements.length).toBeGreaterThan(4);
  for (const [at, statement] of statements.entries()) {
    let values = 0;
    const numbered = statement.replaceAll('%s', () => `$${(values += 1)}`);
    await db.pool.query(`prepare sample_${at} as ${numbered}`);
  }
});
