/** The recipes of docs/run/migrations.md, as the page prints them. */
import { expect, onTestFinished, test } from 'vitest';
import { leasehold } from '../../../functions/package/node.ts';
import { describeSchema } from '../../engine/migrations/support/schema-facts.ts';
import { createTestDatabase } from '../../support/database.ts';
import { installRecipe, LONG, readRecipe } from './support/recipe.ts';

const TOOLS = [
  {
    name: 'drizzle-kit',
    packages: ['drizzle-kit@0.31.11', 'drizzle-orm@0.45.4'],
    files: {
      'drizzle.config.js': `export default { dialect: 'postgresql', schema: './schema.js', schemaFilter: ['public'], dbCredentials: { url: process.env.DATABASE_URL } };`,
      'schema.js': `import { pgTable, text } from 'drizzle-orm/pg-core';
export const users = pgTable('users', { email: text().primaryKey() });`,
    },
    push: ['npx drizzle-kit push --force'],
  },
  {
    // Prisma 7 downloads its schema engine from a host of its own. Version 6 also has it as WebAssembly, in the package.
    name: 'Prisma',
    packages: ['prisma@=6.19.0', '@prisma/adapter-pg@=7.10.0'],
    files: {
      'prisma.config.js': `import { PrismaPg } from '@prisma/adapter-pg';
// This experimental adapter cuts a script at each semicolon, also inside of a function. So send it whole.
class Adapter extends PrismaPg {
  async connect() {
    const adapter = await super.connect();
    return Object.assign(adapter, { executeScript: async (text) => void (await adapter.client.query(text)) });
  }
}
export default { experimental: { adapter: true }, engine: 'js', schema: 'prisma/schema.prisma', adapter: async () => new Adapter({ connectionString: process.env.DATABASE_URL }) };`,
      'prisma/schema.prisma': `datasource db {
  provider = "postgresql"
  url = env("DATABASE_URL")
}
model users {
  email String @id
}`,
    },
    // That engine crashes in `db push`.
    push: [],
  },
];

test.for(TOOLS)('$name installs the schema that migrate does', LONG, async (tool) => {
  const app = await installRecipe(tool.files, tool.packages);
  const [migrated, db] = [
    await createTestDatabase({ clock: 'running' }),
    await createTestDatabase({ clock: 'running' }),
  ];
  onTestFinished(async () => {
    await Promise.all([migrated.drop(), db.drop()]);
  });
  await db.pool.query('drop schema leasehold cascade');
  const env = { DATABASE_URL: db.pgUrl, CHECKPOINT_DISABLE: '1' };
  for (const command of [...readRecipe('run/migrations.md', tool.name).commands, ...tool.push]) {
    await app.run('sh', ['-c', command], env);
  }
  if (tool.push.length > 0) await db.pool.query('select from users');
  expect(await describeSchema(db.pool)).toEqual(await describeSchema(migrated.pool));

  // Otherwise doctor warns that no app has ever run.
  for (const { pool } of [migrated, db]) await leasehold({ jobs: [], database: pool }).runDue();
  const readFindings = async (DATABASE_URL: string): Promise<string[]> => {
    const doctor = app.start('npx', ['leasehold', 'doctor', '--json'], { DATABASE_URL });
    await doctor.exit;
    const { findings } = JSON.parse(doctor.output()) as {
      findings: { check: string; status: string }[];
    };
    return findings.map(({ check, status }) => `${check} ${status}`);
  };
  const findings = await readFindings(db.pgUrl);
  expect(findings).toEqual(await readFindings(migrated.pgUrl));
  expect(findings.filter((finding) => finding.endsWith(' ok')).length).toBeGreaterThan(5);
  expect(findings.filter((finding) => / (?:fail|warn)$/.test(finding))).toEqual([]);
});
