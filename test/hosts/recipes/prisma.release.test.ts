/** The guide's samples for Prisma 8, on the packed package: a job and a row commit or roll back together, in Node and on workerd. */
import { expect, onTestFinished, test } from 'vitest';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { createTestDatabase, type TestDatabase } from '../../support/database.ts';
import { startDevServer } from './support/dev-server.ts';
import { expectOutput, installRecipe, LONG, readJobsFile, readRecipe } from './support/recipe.ts';

const { devDependencies } = JSON.parse(readIfPresent('package.json') ?? '') as {
  devDependencies: Record<string, string>;
};
const PACKAGES = ['@prisma/orm-postgres', 'wrangler'].map(
  (name) => `${name}@${devDependencies[name]}`,
);
const { files } = readRecipe('reference/transactions.md', 'Prisma 8');

const SCHEMA = `// use prisma-8

capabilities {
  +postgres15
  +postgresDriver
}

model User {
  email String @id

  @@map("users")
}
`;

/** Writes `contract.json` with the emitter of `prisma contract emit`, so that we needn't install the whole command line. */
const EMIT = `
import { writeFileSync } from 'node:fs';
import { defineConfig } from '@prisma/orm-postgres/config';
import { createControlClient } from '@prisma/orm-toolchain/cli/control-api';
const config = defineConfig({ contract: './src/prisma/contract.prisma' });
const result = await createControlClient(config).emit({ contractConfig: config.contract });
if (!result.ok) throw new Error(JSON.stringify(result.failure));
writeFileSync('src/prisma/contract.json', result.value.contractJson);`;

const toClient = (entry: string, client: string) => `
import create from '@prisma/orm-postgres/${entry}';
import { contractFromJson } from '@prisma/orm-postgres/static';
import contractJson from './contract.json' with { type: 'json' };
const contract = contractFromJson(contractJson);
export const ${client};`;

/** The constraint is deferred, so a transaction with a taken address fails after it has enqueued its job. */
const USERS = 'create table users (email text primary key deferrable initially deferred)';

const WAYS = [
  ["Prisma's transaction", (sample: string) => sample],
  [
    'jobs.transaction',
    (sample: string) => sample.replace('db.transaction(', 'jobs.transaction(db, '),
  ],
] as const;

async function install(more: Record<string, string>) {
  const app = await installRecipe(
    { ...files, 'src/prisma/contract.prisma': SCHEMA, 'emit.js': EMIT, ...more },
    PACKAGES,
  );
  await app.run('node', ['emit.js']);
  return app;
}

async function expectOneOfEach({ pool }: TestDatabase): Promise<void> {
  const { rows } = await pool.query(
    `select array(select email from users) as users,
       array(select payload ->> 'to' from leasehold.jobs where type = 'email.welcome') as jobs`,
  );
  expect(rows).toEqual([{ users: ['ada@example.com'], jobs: ['ada@example.com'] }]);
}

test.each(WAYS)('in Node, with %s', LONG, async (_, rewrite) => {
  const db = await createTestDatabase({ clock: 'running' });
  onTestFinished(() => db.drop());
  await db.pool.query(USERS);
  const app = await install({
    'src/sign-up.js': rewrite(files['src/sign-up.js'] ?? ''),
    'src/jobs.js': readJobsFile('start-frameworks.md'),
    'src/prisma/db.js': toClient(
      'runtime',
      'db = create({ contract, url: process.env.DATABASE_URL })',
    ),
    'main.js': `import { jobs } from './src/jobs.js';
      import { db } from './src/prisma/db.js';
      import { signUp } from './src/sign-up.js';
      await signUp(db, 'ada@example.com');
      await jobs.runDue();
      process.exit();`,
  });
  const run = () => app.run('node', ['main.js'], { DATABASE_URL: db.pgUrl });
  expect(await run()).toContain('Welcome, ada@example.com!');
  await expect(run()).rejects.toThrow('duplicate key');
  await expectOneOfEach(db);
});

test.each(WAYS)('on workerd, with %s', LONG, async (_, rewrite) => {
  const app = await install({
    'src/sign-up.js': rewrite(files['src/sign-up.js'] ?? ''),
    'src/jobs.js': `import { hyperdrive } from 'leasehold/hyperdrive';
      ${readJobsFile('start-frameworks.md', 'leasehold/cloudflare').replace('[sendWelcome]', '$&, database: (env) => hyperdrive(env.HYPERDRIVE)')}`,
    'src/prisma/db.js': toClient('serverless', 'postgres = create({ contract })'),
    'wrangler.jsonc': JSON.stringify({
      name: 'shop',
      main: 'src/worker.js',
      compatibility_date: '2026-11-01',
      compatibility_flags: ['nodejs_compat'],
      migrations: [{ tag: 'leasehold', new_sqlite_classes: ['LeaseholdTimer'] }],
      hyperdrive: [{ binding: 'HYPERDRIVE', id: '0'.repeat(32) }],
    }),
  });
  const { served, db } = await startDevServer(app, 'npx leasehold dev -- wrangler dev');
  await db.pool.query(USERS);
  const signUp = async () => {
    const body = JSON.stringify({ email: 'ada@example.com' });
    return await (await fetch(`${served.url}/signup`, { method: 'POST', body })).text();
  };
  expect(await signUp()).toBe('Check your inbox.');
  await expectOutput(served, 'Welcome, ada@example.com!');
  await signUp();
  await expectOutput(served, 'Transaction commit failed');
  await expectOneOfEach(db);
});
