/** Each wrong use of the package is one error of the compiler, at the right place, with a message that says what to do. */
import { beforeAll, expect, test } from 'vitest';
import { compile, type TypeFault } from './support/compile.ts';

const APP = `
import { neon, Pool as NeonPool } from '@neondatabase/serverless';
import { type } from 'arktype';
import { drizzle as overHttp } from 'drizzle-orm/neon-http';
import { drizzle as overPg } from 'drizzle-orm/node-postgres';
import { drizzle as overPostgres } from 'drizzle-orm/postgres-js';
import { drizzle as drizzle1OverHttp } from 'drizzle-orm-1/neon-http';
import { drizzle as drizzle1OverPg } from 'drizzle-orm-1/node-postgres';
import { defineContract, postgres18, postgresDriver } from '@prisma/orm-postgres/contract-builder';
import prismaPostgres from '@prisma/orm-postgres/runtime';
import prismaServerless from '@prisma/orm-postgres/serverless';
import { Kysely, PostgresDialect } from 'kysely';
import pg from 'pg';
import postgres from 'postgres';
import * as v from 'valibot';
import { z } from 'zod';
import { defineEvent, defineJob, unchecked } from 'leasehold';
import { createClient } from 'leasehold/client';
import { leasehold } from 'leasehold/node';
import { runOnce } from 'leasehold/testing';
import { createFullClient, work } from 'leasehold/pull';

const welcome = defineJob({
  type: 'email.welcome',
  schema: z.object({ to: z.email(), copies: z.number().default(1) }),
  run: (job) => job.payload.copies.toFixed(),
});
const tips = defineJob({
  type: 'email.tips',
  schema: v.object({ to: v.pipe(v.string(), v.email()) }),
  run: (job) => job.payload.to.length,
});
const bill = defineJob({
  type: 'bill',
  schema: type({ to: 'string.email' }),
  run: (job, { enqueue }) => enqueue(tips, { to: job.payload.to }),
});
const report = defineJob({ type: 'report', schema: unchecked<{ month: string }>() });
const nightly = defineJob({ type: 'nightly', cron: '0 2 * * *', run: () => jobs.enqueue(report, { month: '2026-01' }) });
const built = report.implement(async (job) => ({ url: job.payload.month, next: (await jobs.enqueue(nightly)).id }));
const again = defineJob({ type: 'again', run: (_job, ctx) => ctx.enqueue(again) });
const waiter = defineJob({ type: 'waiter', run: async () => await jobs.result(await jobs.enqueue(tips, { to })) });
const booked = defineJob({ type: 'booked', run: (_job, ctx) => ctx.finish(pool, async () => ({ receipt: 1 })) });
const maybe = defineJob({ type: 'maybe', run: (job) => (job.attempt > 1 ? 1 : null) });
const dated = defineJob({ type: 'dated', schema: z.object({ at: z.date(), ids: z.set(z.number()).optional() }), run: (job) => job.payload });
const jobs = leasehold({ jobs: [dated, welcome, tips, bill, built, nightly, again, waiter, booked, maybe] });
const declared = report.returns<{ url: string }>();
declare const id: string;
declare const ctx: import('leasehold').JobContext;
interface Charge { id: string; at: Date }
declare const bank: { charge(): Promise<Charge>; find(key: unknown): Promise<Charge | null> };
const refund = defineJob({ type: 'refund', find: ({ undoes }) => bank.find(undoes.idempotencyKey), run: ({ undoes }) => undoes.result.at.getTime() });
const blind = defineJob({ type: 'blind' }).undoes<{ id: string }>();

const client = createClient<typeof jobs>({ url: 'https://shop.example.com/leasehold', token: 'x' });
const anyClient = createClient({ url: 'https://shop.example.com/leasehold' });
const full = createFullClient<typeof jobs>({ url: '', use: [] });
const anyFull = createFullClient({ url: '' });
interface Tree { name: string; children: Tree[]; note?: string | undefined }
declare const tree: Tree;
const to = 'ada@example.com';

const pool = new pg.Pool();
const sql = postgres('');
const http = neon('');
const drizzle = overPg(pool);
const drizzle1 = drizzle1OverPg({ client: pool });
const contract = defineContract({ requiredCapabilities: [...postgres18, ...postgresDriver] }, ({ field, model, type }) => ({ models: { Order: model('Order', { fields: { id: field.column(type.String()).id() } }) } }));
const prisma = prismaPostgres({ contract, url: '' });
const serverless = prismaServerless({ contract });
const kysely = new Kysely<{ orders: { id: number } }>({ dialect: new PostgresDialect({ pool }) });
`.split('\n');

const RIGHT = [
  `ctx.waitFor('a', { schema: z.object({ cents: z.number() }) }).then((one) => one?.payload.cents.toFixed())`,
  `defineJob({ type: 'a', cron: { pattern: '@daily', overlap: 'skip' }, rateLimit: { units: 1, per: '1 s' } })`,
  `defineJob({ type: 'a', run: ({ undoes }) => [undoes?.result as Charge, undoes?.result as string] })`,
  `jobs.cancelMany({ where: { type: welcome, state: ['scheduled', 'queued'] } }, { dryRun: true })`,
  `ctx.step('a', bank.charge, { undo: refund.job(), check: 'find' }).then((one): Date => one.at)`,
  `[ctx.step('a', (_step) => bank.charge(), { undo: blind.job() }), ctx.step('a', () => JSON.parse(''), { undo: refund.job() })]`,
  `[ctx.step('a', () => {}, { undo: welcome.job({ to }) }), ctx.transaction('a', pool, bank.charge, { undo: blind.job() }).then((one) => one.at)]`,
  `ctx.step('a', async () => {}, { undo: defineJob({ type: 'a', find: async () => id === '' || null, run: () => {} }).job() })`,
  `leasehold({ jobs: [refund, blind.implement(({ undoes }) => undoes.result.id.length, { find: (_job, { env }) => bank.find(env.KEY) })] })`,
  `defineJob({ type: 'a', schema: z.url(), find: async ({ payload }, { fetch }) => JSON.parse(await (await fetch(payload)).text()), run: ({ undoes }) => undoes.result.id })`,
  `jobs.enqueue(declared, { month: '' }).then((job) => jobs.result(job)).then((one): string => one.url)`,
  `leasehold({ jobs: [declared, declared.implement(async (job) => ({ url: job.payload.month }))] })`,
  `declared.implement((_job, ctx) => ctx.finish(pool, async () => ({ url: '' })))`,
  `jobs.enqueue(again).then((job) => jobs.result(job, { timeout: '20 s' })).then((next) => next.id.length)`,
  `jobs.result(waiter, id).then((length): number => length)`,
  `jobs.result(maybe, id).then((count): number | undefined => count)`,
  `jobs.get(built, id).then((job) => [job?.result?.url.length, job?.progress?.text?.length])`,
  `jobs.enqueue([tips.job({ to }), booked.job()]).then(([, job]) => jobs.result(job)).then((one) => one.receipt)`,
  `jobs.enqueue([to].map((one) => tips.job({ to: one }))).then((all) => all.map(async (job) => (await jobs.result(job)).toFixed()))`,
  `anyFull.result('resize', id)`,
  `anyFull.enqueue('resize', { at: new Date() })`,
  `full.enqueue('dated', { at: new Date() }).then((job) => full.result(job)).then((one) => one.at.getTime())`,
  `full.sendSignal(id, 'paid', { cents: 1n })`,
  `client.get('dated', id).then((job): string | undefined => job?.result?.at)`,
  `anyClient.enqueue('plant', tree)`,
  `client.sendSignal(id, 'planted', tree)`,
  `[client, full].map((one) => work(one, 'report', () => 1, { signal: AbortSignal.abort() }))`,
  `jobs.enqueue(welcome, { to })`,
  `jobs.enqueue(tips, { to }, { delay: '3 days', dedupKey: to })`,
  `jobs.enqueue(bill, { to })`,
  `jobs.enqueue(report, { month: '2026-01' })`,
  `jobs.enqueue(nightly)`,
  `jobs.enqueue(nightly, undefined, { runAt: new Date() })`,
  `jobs.enqueue([welcome.job({ to }), nightly.job()])`,
  `client.enqueue('email.welcome', { to }, { delay: '10 min' })`,
  `client.enqueue('nightly')`,
  `client.enqueue([{ type: 'email.tips', payload: { to }, delay: '1 day' }, { type: 'nightly' }])`,
  `anyClient.enqueue('resize', [1, 2], { queue: 'images' })`,
  `anyClient.enqueue([{ type: 'resize' }])`,
  `jobs.transaction(pool, async (tx) => (await tx.query('select 1')).rows)`,
  `jobs.transaction(new NeonPool(), async (tx) => (await tx.query('select 1')).rows)`,
  'jobs.transaction(sql, async (tx) => await tx`select 1`)',
  `jobs.transaction(drizzle, async (tx) => { tx.select(); await jobs.enqueue(welcome, { to }, { tx }); })`,
  `jobs.transaction(overPostgres(sql), async (tx) => tx.select())`,
  `jobs.transaction(drizzle1, async (tx) => { tx.select(); await jobs.enqueue(welcome, { to }, { tx }); }, { isolationLevel: 'serializable' })`,
  `jobs.transaction(prisma, (tx) => tx.orm.public.Order.create({ id }), { isolationLevel: 'Serializable', timeout: 1 }).then((order): string => order.id)`,
  `prisma.transaction((tx) => jobs.enqueue(welcome, { to }, { tx }))`,
  `serverless.connect({ url: '' }).then((db) => ctx.finish(db, (tx) => tx.orm.public.Order.create({ id })))`,
  `jobs.transaction(kysely, async (tx) => await tx.selectFrom('orders').selectAll().execute())`,
  'jobs.transaction(http, [http`select 1`, welcome.job({ to })]).then(([, added]) => added.outcome)',
];

const NOT_JSON = 'This is not JSON: use createFullClient from leasehold/pull';

/** The mark `‸` stands where the compiler must point. */
const WRONG: readonly (readonly [code: string, message: string])[] = [
  [`jobs.cancel(‸{ where: { tag: id } })`, 'A filter needs cancelMany, retryMany or deleteMany'],
  [
    `ctx.step('a', (step) => step.name, { ‸undo: refund.job() })`,
    `'whatTheUndoNeeds' and 'whatTheStepReturns' are incompatible`,
  ],
  [
    `ctx.transaction('a', pool, async () => 1, { ‸undo: blind.job() })`,
    `'whatTheUndoNeeds' and 'whatTheStepReturns' are incompatible`,
  ],
  [
    `defineJob({ type: 'a', find: (job) => bank.find(job), run: (job) => job.undoes.result.‸cents })`,
    `'cents' does not exist`,
  ],
  [
    `defineJob({ type: 'a', run: (job) => job.id, ‸find: (job) => bank.find(job) })`,
    'Write `find` before `run`',
  ],
  [`defineJob({ type: 'a', run: (job) => job.undoes?.result.‸id })`, '.undoes<Result>()'],
  [`jobs.enqueue(welcome, { to }, { ‸timeout: '1 min' })`, 'Set `timeout` in defineJob'],
  [`jobs.get({ id, ‸tag: 'a' })`, `is not assignable`],
  [`declared.implement(‸async () => { return { url: 1 }; })`, `No overload matches`],
  [`jobs.enqueue(welcome, { ‸too: to })`, `'too' does not exist in type '{ to: string;`],
  [`jobs.enqueue(tips, { ‸too: to })`, `'too' does not exist in type '{ to: string; }'`],
  [`jobs.enqueue(bill, { ‸too: to })`, `'too' does not exist in type '{ to: string; }'`],
  [`jobs.enqueue(report, { ‸month: 1 })`, `Type 'number' is not assignable to type 'string'`],
  [`jobs.‸enqueue(welcome)`, `Expected 2-3 arguments, but got 1`],
  [`jobs.enqueue(nightly, ‸{ to })`, `not assignable to parameter of type 'undefined'`],
  [
    `jobs.enqueue(welcome, { to }, { ‸delay: '10 minuten' })`,
    `Type '"10 minuten"' is not assignable`,
  ],
  [`jobs.enqueue(welcome, { to }, { ‸delai: '10 min' })`, `Did you mean to write 'delay'?`],
  [`jobs.enqueue([welcome.job({ ‸too: to })])`, `'too' does not exist in type '{ to: string;`],
  [
    `defineJob({ type: 'a', schema: z.object({ to: z.email() }), run: (job) => job.payload.‸too })`,
    `Property 'too' does not exist on type '{ to: string; }'`,
  ],
  [
    `defineJob({ type: 'a', schema: z.object({ id: z.number() }), ‸orderingKey: (payload) => payload.id })`,
    `Type 'number' is not assignable to type 'string`,
  ],
  [`defineJob({ type: 'a', ‸maxAttemps: 3 })`, `Did you mean to write 'maxAttempts'?`],
  [
    `defineJob({ type: 'a', ‸cron: '0 2 * * *', schema: z.object({ to: z.email() }) })`,
    `Type 'string' is not assignable to type 'PatternAndPayload<`,
  ],
  [
    `defineJob({ type: 'a', schema: z.object({ to: z.email() }), ‸on: [defineEvent({ type: 'e', schema: z.object({ id: z.string() }) })] })`,
    'The event data does not match the `schema` of this job',
  ],
  [
    `defineJob({ type: 'a', on: [defineEvent({ type: 'e', schema: z.object({ to: z.email() }) })], run: (job) => job.payload.‸too })`,
    `Property 'too' does not exist on type '{ to: string; }'`,
  ],
  [`client.enqueue('email.welcome', { ‸too: to })`, `'too' does not exist in type '{ to: string;`],
  [`client.enqueue(‸'email.welcome')`, `ListOfJobsOrTypeWithPayload`],
  [
    `client.enqueue(‸'email.welcom', { to })`,
    `Argument of type '"email.welcom"' is not assignable`,
  ],
  [`client.enqueue([{ type: 'report', payload: { ‸to } }])`, `'to' does not exist in type`],
  [`client.enqueue([‸{ type: 'report' }])`, `Property 'payload' is missing`],
  [`client.enqueue('dated', { ‸at: new Date() })`, NOT_JSON],
  [`client.enqueue([{ type: 'dated', payload: { ‸at: new Date() } }])`, NOT_JSON],
  [`anyClient.enqueue('resize', { ‸ids: new Set([1]) })`, NOT_JSON],
  [`client.sendSignal(id, 'paid', { ‸cents: 1n })`, NOT_JSON],
  [`client.‸result(id)`, `Property 'result' does not exist`],
  [`createClient({ url: '', ‸use: [] })`, `'use' does not exist`],
  [`jobs.transaction(‸http, async () => 1)`, 'pass a list of queries'],
  [`jobs.transaction(‸overHttp(http), async () => 1)`, 'pass a list of queries'],
  [
    `jobs.transaction(pool, ‸[welcome.job({ to })])`,
    `not assignable to parameter of type 'InTransaction<`,
  ],
  [
    `jobs.transaction(‸new pg.Client(), async () => 1)`,
    'Pass a pg Pool, or the client of postgres',
  ],
  [
    `drizzle.transaction((tx) => jobs.transaction(‸tx, async () => 1))`,
    'This is an open transaction: pass the client itself',
  ],
  [
    `jobs.transaction(‸drizzle1OverHttp({ client: http }), async () => 1)`,
    'pass a list of queries',
  ],
  [
    `drizzle1.transaction((tx) => jobs.transaction(‸tx, async () => 1))`,
    'This is an open transaction: pass the client itself',
  ],
  [
    `prisma.transaction((tx) => jobs.transaction(‸tx, async () => 1))`,
    'This is an open transaction: pass the client itself',
  ],
  [`jobs.transaction(‸serverless, async () => 1)`, 'Pass a pg Pool, or the client of postgres'],
  [
    `jobs.transaction(‸{ raw: 1, transaction: (run: (tx: 1) => unknown) => run(1) }, async () => 1)`,
    'Pass a pg Pool, or the client of postgres',
  ],
  [
    `jobs.transaction(prisma, ‸[welcome.job({ to })])`,
    `not assignable to parameter of type 'InTransaction<`,
  ],
  [`jobs.transaction(prisma, async (tx) => tx.orm.public.‸Invoice)`, `'Invoice' does not exist`],
  [
    `jobs.transaction(prisma, async () => 1, { ‸isolationLevel: 'serializable' })`,
    `Did you mean '"Serializable"'`,
  ],
  [
    `kysely.transaction().execute((tx) => jobs.transaction(‸tx, async () => 1))`,
    'This is an open transaction: pass the client itself',
  ],
  [
    `sql.begin((tx) => jobs.transaction(‸tx, async () => 1))`,
    'This is an open transaction: pass the client itself',
  ],
  [
    `jobs.transaction(http, [welcome.job({ ‸too: to })])`,
    `'too' does not exist in type '{ to: string;`,
  ],
];

/** The message of each is one line. */
const WRONG_IN_ONE_LINE: typeof WRONG = [
  [`jobs.enqueue(welcome, { to }, { ‸delay: 5000 })`, `to type 'Duration | undefined'.`],
  [`jobs.result(declared, id).then((one) => one.‸uri)`, `on type '{ url: string; }'`],
  [`jobs.enqueue(welcome, { ‸to: 1 })`, `Type 'number' is not assignable to type 'string'`],
  [
    `defineJob({ type: 'a', schema: z.object({ to: z.email() }), orderingKey: (payload) => payload.‸too })`,
    `Property 'too' does not exist on type '{ to: string; }'`,
  ],
  [
    `jobs.enqueue(built, { month: '' }).then(async (job) => (await jobs.result(job)).‸uri)`,
    `Property 'uri' does not exist on type '{ url: string; next: string; }'`,
  ],
  [`jobs.result(booked, id).then((one) => one.‸bill)`, `on type '{ receipt: number; }'`],
  [`jobs.result(waiter, id).then((count): string => ‸count)`, `Type 'number' is not assignable`],
  [`jobs.result(report, id).then((one) => ‸one.url)`, `'one' is of type 'unknown'`],
  [`jobs.result(id).then((one) => ‸one.url)`, `'one' is of type 'unknown'`],
  [`jobs.get(booked, id).then((job) => ‸job?.result.receipt)`, `is possibly 'undefined'`],
  [`full.result('report', id).then((one) => one.‸uri)`, `Property 'uri' does not exist`],
  [
    `full.enqueue('booked').then(async (job) => (await full.result(job)).‸bill)`,
    `on type '{ receipt: number; }'`,
  ],
  [`runOnce(booked).then((ran) => ran.result.‸bill)`, `on type '{ receipt: number; }'`],
  [
    `defineJob({ type: 'a', run: async (_job, ctx) => (await ctx.join<typeof booked>('a'))[0]?.result?.‸bill })`,
    `on type '{ receipt: number; }'`,
  ],
];
const ALL_WRONG = [...WRONG, ...WRONG_IN_ONE_LINE];

const inFunction = (code: string): string => `void (() => ${code});`;

let faults: readonly TypeFault[];
beforeAll(async () => {
  const wrong = ALL_WRONG.map(([code]) => code.replace('‸', ''));
  const lines = [...APP, ...[...RIGHT, ...wrong].map(inFunction)];
  faults = await compile(lines, ['client', 'node', 'testing', 'pull']);
}, 180_000);

test('right uses compile, with schemas of zod, valibot and arktype', () => {
  expect(faults.filter(({ line }) => line < APP.length + RIGHT.length)).toEqual([]);
});

test.each(ALL_WRONG.map((wrong, at) => [...wrong, at] as const))('%s', (code, message, at) => {
  const found = faults.filter(({ line }) => line === APP.length + RIGHT.length + at);
  expect(found).toEqual([
    {
      line: expect.any(Number) as number,
      at: inFunction(code).split('‸')[1],
      message: expect.stringContaining(message) as string,
    },
  ]);
});

test('a wrong payload, key function or use of a result is an error of one line', () => {
  const found = faults.filter(({ line }) => line >= APP.length + RIGHT.length + WRONG.length);
  expect(found.map(({ message }) => message.split('\n').length)).toEqual(
    WRONG_IN_ONE_LINE.map(() => 1),
  );
});
