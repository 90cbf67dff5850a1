import { readFileSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';

import { readRelease } from '../../functions/platforms/node/migrations/release.ts';
import { createSchemaText, SCHEMA_FILE } from '../../infra/generate/schema.ts';
import { describeSchema } from '../engine/migrations/support/schema-facts.ts';
import { createTestDatabase } from '../support/database.ts';
import { sourceFiles } from '../../infra/generate/source-files.ts';

test('schema.sql is up to date', () => {
  expect(readFileSync(SCHEMA_FILE, 'utf8'), 'run "npm run reference"').toBe(createSchemaText());
});

test('schema.sql creates the same tables as the migrations', async () => {
  const database = await createTestDatabase({ clock: 'real' });
  onTestFinished(() => database.drop());
  const { pool } = database;
  const { rows } = await pool.query(
    `select table_name from information_schema.tables where table_schema = 'leasehold'`,
  );
  await pool.query('create table public.ledger (like leasehold.migrations)');
  const describe = async (sql) => {
    // The migrator itself creates the table of migrations.
    await pool.query(`drop schema leasehold cascade; create schema leasehold;
      create table leasehold.migrations (like public.ledger); ${sql}`);
    return await describeSchema(pool);
  };
  const files = sourceFiles('migrations', ['.sql']).filter(({ path }) =>
    /^migrations\/\d/.test(path),
  );
  expect(files).toHaveLength(readRelease().migrations.length);
  const migrated = await describe(files.map(({ text }) => text).join('\n'));
  expect(migrated.length).toBeGreaterThan(rows.length * 10);
  expect(await describe(createSchemaText())).toEqual(migrated);
});
