/** The mistakes that several `leasehold()` in one process allow. `databases-suite.ts` runs two correct ones on each host. */
import { neon } from '@neondatabase/serverless';
import pg from 'pg';
import { afterAll, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold as onLambda } from '../../../functions/package/lambda.ts';
import { leasehold as onNode } from '../../../functions/package/node.ts';
import { leasehold as onFunctions } from '../../../functions/package/serverless.ts';
import { useLocalEndpoint } from '../../../shared/database/neon.ts';
import { createTestDatabase } from '../../support/database.ts';
import { startSqlEndpoint } from '../../support/sql-endpoint.ts';
import { AUTH_SECRET } from '../support/host.ts';

// The types of Workers contradict those of Node, so the compiler must not follow this import.
const file: string = '../../../functions/platforms/cloudflare/leasehold.ts';
const { leasehold: onCloudflare } = (await import(file)) as { leasehold: typeof onNode };

const eu = await createTestDatabase({ clock: 'running' });
const us = await createTestDatabase({ clock: 'running' });
afterAll(() => Promise.all([eu.drop(), us.drop()]));
beforeEach(() => {
  vi.stubGlobal(Symbol.for('leasehold.v1.apps'), undefined);
  vi.stubGlobal(Symbol.for('leasehold.v1.versions'), undefined);
  vi.stubEnv('NODE_ENV', 'production');
  vi.stubEnv('DATABASE_URL', eu.pgUrl);
  vi.stubEnv('AWS_LAMBDA_FUNCTION_NAME', 'shop');
});

const mail = defineJob({ type: 'mail' });
const jobs = [mail];
const createPool = (connectionString: string) => new pg.Pool({ connectionString });

describe.for([
  ['a dev server', onNode, 'development'],
  ['functions', onFunctions, 'production'],
  ['Lambda', onLambda, 'production'],
] as const)('on %s', ([, leasehold, mode]) => {
  beforeEach(() => void vi.stubEnv('NODE_ENV', mode));

  test('a second app of the same name throws at once, but a copy with a new pool does not', () => {
    leasehold({ jobs, database: createPool(eu.pgUrl) });
    leasehold({ jobs, database: createPool(`${eu.pgUrl}?application_name=copy`) });
    expect(() => leasehold({ jobs, database: createPool(us.pgUrl) })).toThrow(/no "name"/);
  });

  test('if only the variables tell that their databases differ, both throw on first use', async () => {
    const apps = [leasehold({ jobs }), leasehold({ jobs, database: () => us.pgUrl })];
    for (const app of apps) await expect(app.enqueue(mail)).rejects.toThrow(/no "name"/);
  });

  test('a missing variable does not lead to DATABASE_URL', async () => {
    const app = leasehold({ jobs, database: (env) => env['DATABASE_URL_US'] });
    await expect(app.enqueue(mail)).rejects.toThrow(/"database" did not return a/);
  });
});

test('on Cloudflare, two apps of the same name throw on first use', async () => {
  vi.stubEnv('NODE_ENV', 'development');
  vi.stubEnv('LEASEHOLD_DEV', '1');
  const apps = [eu, us].map(({ pgUrl }) => onCloudflare({ jobs, database: () => pgUrl }));
  for (const app of apps) await expect(app.enqueue(mail)).rejects.toThrow(/no "name"/);
});

test.for([onFunctions, onLambda])('two databases cannot share a path: %#', (leasehold) => {
  leasehold({ jobs, name: 'eu', database: createPool(eu.pgUrl) });
  expect(() => leasehold({ jobs, name: 'us', database: createPool(us.pgUrl) })).toThrow(/"path"/);
});

test('a transaction of the other database adds nothing, in each of its forms', async () => {
  const right = onNode({ jobs, name: 'eu', database: eu.pool });
  const wrong = onNode({ jobs, name: 'us', database: us.pool });
  const tx = await eu.pool.connect();
  onTestFinished(() => tx.release());
  await tx.query('begin');
  const url = new URL(eu.pgUrl);
  const endpoint = await startSqlEndpoint({
    upstream: { host: url.hostname, port: Number(url.port) },
  });
  onTestFinished(() => endpoint.close());
  url.port = String(endpoint.port);
  useLocalEndpoint();
  const forms: ((app: typeof right) => Promise<unknown>)[] = [
    (app) => app.transaction(eu.pool, (tx) => app.enqueue(mail, undefined, { tx })),
    (app) => app.transaction(neon(url.href), [mail.job()]),
    (app) => app.enqueue(mail, undefined, { tx }),
  ];
  await wrong.transaction(us.pool, async () => undefined);
  for (const add of forms) {
    await expect(add(wrong)).rejects.toThrow(/in a different database/);
    await add(right);
  }
  await tx.query('commit');
  expect((await right.list(mail)).jobs).toHaveLength(forms.length);
});

test.for([
  ['/leasehold', '/leasehold/us'],
  ['/base/leasehold/eu', '/base/leasehold/us'],
  ['/base/leasehold/us/', '/base/leasehold/us'],
])('with LEASEHOLD_URL at %s, a signal URL leads to %s', async ([shared, own]) => {
  vi.stubEnv('LEASEHOLD_URL', `https://shop.test${shared}`);
  vi.stubEnv('LEASEHOLD_AUTH_SECRET', AUTH_SECRET);
  let url = '';
  const job = defineJob({
    type: 'link',
    run: (_, ctx) => ctx.step('ask', async () => void (url = await ctx.signalUrl('reply'))),
  });
  const app = onNode({ jobs: [job], name: 'us', path: '/leasehold/us', database: us.pool });
  await app.enqueue(job);
  await app.runDue();
  expect(url.split('/signal/')[0]).toBe(`https://shop.test${own}`);
});

test('a wake-up for a former name is logged, and reaches an app even if another one fails', async () => {
  const logger = { info: () => undefined, warn: () => undefined, error: vi.fn<() => void>() };
  const { work } = onLambda({ jobs, logger, name: 'eu', database: () => undefined });
  const report = defineJob({ type: 'report', cron: '0 0 29 2 *', run: () => undefined });
  const other = onLambda({ jobs: [report], name: 'new', path: '/new', database: us.pool });
  const context = { getRemainingTimeInMillis: () => 60_000 };
  await expect(work({ leasehold: 'wake', app: 'old' }, context)).rejects.toThrow(/"database"/);
  expect(await other.schedules.get('report')).toBeDefined();
  for (const [event, app] of Object.entries({ app_not_found: 'old', invocation_failed: 'eu' }))
    expect(logger.error).toHaveBeenCalledWith(event, expect.objectContaining({ app }));
});
