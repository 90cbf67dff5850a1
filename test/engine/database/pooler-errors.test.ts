/**
 * Whole jobs through five seconds without a database, in a table: who fails, when, and in which call. The providers' errors are
 * taken from their source or their manuals. `test/hosts/` has the poolers that we can really run.
 */
// @module-tag slow
import { neon } from '@neondatabase/serverless';
import pg from 'pg';
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeOptions } from '../../../functions/package/node.ts';
import { openNeon } from '../../../shared/database/neon.ts';
import { webClock, webIds, webRandom, webTimer } from '../../../shared/lib/web-ports.ts';
import { relayPass } from '../../../shared/outbox/relay.ts';
import { openDatabase } from '../../../functions/platforms/node/pg.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createHttpSql } from '../../support/http-sql.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { append } from '../outbox/support/outbox.ts';
import { openDriver } from '../transaction/support/drivers.ts';
import { createNotes, notes } from '../transaction/support/notes.ts';
import { startFaultyPooler } from './support/faulty-pooler.ts';
import type { ErrorResponse, Moment } from './support/faulty-pooler.ts';

const db = await useDatabase({ clock: 'shared', changesSchema: true });
await createNotes(db.pool);

const FAULT_MS = 5000;
const MOMENTS: Moment[] = ['at login', 'during a statement', 'at the commit'];
const BOOK = `insert into notes (note) values ('booked')`;
const SUPAVISOR = { S: 'FATAL', C: 'XX000', M: '(EDBHANDLEREXITED) DbHandler exited' };

/** Whatever stands between the app and Postgres. */
interface Link {
  readonly url: string;
  readonly database: NonNullable<NodeOptions['database']>;
  /** The client and the work for `ctx.finish` and `ctx.transaction`. */
  readonly booking: readonly [pg.Pool, (tx: pg.PoolClient) => Promise<void>];
  fail(moment: Moment, name: RegExp): void;
  isFailing(): boolean;
  recover(): void;
}

const WHO: Record<string, () => Promise<Link>> = {
  Supavisor: () => overTcp(SUPAVISOR),
  "Supavisor, on the app's pool": () => overTcp(SUPAVISOR, true),
  Postgres: () =>
    overTcp({ S: 'FATAL', C: '57P01', M: 'terminating connection', R: 'ProcessInterrupts' }),
  PgBouncer: () => overTcp({ S: 'FATAL', C: '08P01', M: 'server conn crashed?' }, true),
  pgpool: () =>
    overTcp({
      S: 'ERROR',
      C: 'XX000',
      M: 'unable to read data from backend',
      F: 'pool_stream.c',
      L: '1',
    }),
  "Neon's TCP proxy": () =>
    overTcp({ S: 'ERROR', C: 'XX000', M: "Couldn't connect to compute node" }),
  Hyperdrive: () => overTcp({ S: 'ERROR', C: '58000', M: 'Internal error.' }),
  'a pooler that lost its passwords': () =>
    overTcp({ S: 'FATAL', C: '28P01', M: 'password authentication failed' }),
  'a pooler with the code of bad input': () => overTcp({ S: 'ERROR', C: '22023', M: 'no' }, true),
  'a pooler with a code that nobody lists': () => overTcp({ S: 'ERROR', C: 'ZZ999', M: 'no' }),
  'the network': () => overTcp({}),
  "Neon's HTTP proxy": () => overHttp(500, { message: 'Control plane request failed', code: '' }),
  "a pooler behind Neon's HTTP proxy": () =>
    overHttp(400, { message: 'no', code: 'XX000', severity: 'ERROR', routine: null }),
  "a firewall before Neon's HTTP proxy": () => overHttp(403, { message: 'Forbidden' }),
};

type Scene = ReturnType<typeof createScene>;
const receipt = defineJob({ type: 'receipt' });
const countReceipts = async () =>
  (await db.select(`select from leasehold.jobs where type = 'receipt'`)).length;

const CALLS: Record<string, (scene: Scene) => Promise<void>> = {
  enqueue: async ({ createApp, fail, link }) => {
    const [jobs, id] = [createApp(), webIds.uuidv7()];
    fail(/enqueue/);
    // A caller isn't kept waiting, and is never told that its input was at fault.
    await expect(jobs.enqueue(receipt, undefined, { id })).rejects.toThrow(
      /not available|password|403/,
    );
    link.recover();
    await jobs.enqueue(receipt, undefined, { id });
    expect(await countReceipts()).toBe(1);
  },
  "a handler's enqueue": async ({ runOnce, fail }) => {
    await runOnce(async (ctx) => {
      fail(/enqueue|check_cancelled/);
      await ctx.enqueue(receipt);
    });
    expect(await countReceipts()).toBe(1);
  },
  claim: ({ runOnce, fail }) =>
    runOnce(
      () => undefined,
      () => fail(/claim_as_app/),
    ),
  heartbeat: ({ runOnce, fail, log, beatNow }) =>
    runOnce(async () => {
      fail(/heartbeat/);
      await beatNow();
      await vi.waitUntil(() => log.events.includes('heartbeat_recovered'), {
        timeout: 9000,
        interval: 5,
      });
    }),
  step: ({ runOnce, fail }) => runOnce((ctx) => ctx.step('charge', () => fail(/save_step/))),
  'the report of a success': ({ runOnce, fail }) => runOnce(() => fail(/complete/)),
  'the report of a failure': async ({ run, fail }) => {
    const ended = await run(() => {
      fail(/fail/);
      throw new PermanentError('No.', { code: 'declined' });
    });
    expect(ended).toMatchObject({ state: 'dead', error: { code: 'declined' } });
  },
  transaction: (scene) => book(scene, (ctx) => ctx.transaction('book', ...scene.link.booking)),
  finish: (scene) => book(scene, (ctx) => ctx.finish(...scene.link.booking)),
  relay: async ({ fail, link, log }) => {
    await append(db.sql);
    const publish = vi.fn<() => Promise<{ outcome: 'published' }>>(async () => {
      fail(/acknowledge_events/);
      return { outcome: 'published' };
    });
    const sql = await openDatabase(link.database, {}, log);
    const deps = {
      sql,
      log,
      clock: webClock,
      timer: webTimer,
      ids: webIds,
      publisher: { publish },
    };
    await relayPass(deps, { invocationEndsAt: Infinity, maxAttempts: 1 });
    expect(publish).toHaveBeenCalledOnce();
    expect(await db.select('select from leasehold.outbox_pending')).toEqual([]);
  },
};

/** A callback whose commit is lost isn't called again, so that costs the attempt. A list is sent again, and no other fault costs anything. */
async function book(
  { run, fail, link, log, moment }: Scene,
  commit: (ctx: JobContext) => Promise<unknown>,
): Promise<void> {
  const ended = await run(async (ctx) => {
    fail(/commit/);
    await commit(ctx);
  });
  const isLost = moment === 'during a statement' && !Array.isArray(link.booking[1]);
  expect(ended).toMatchObject({ state: isLost ? 'dead' : 'succeeded' });
  expect(log.events.includes('job_succeeded')).toBe(!isLost);
  expect(await notes(db.pool)).toEqual(isLost ? [] : ['booked']);
}

const LIBRARIES = [
  'pg',
  'postgres',
  'Drizzle over pg',
  'Drizzle over postgres',
  'Drizzle 1.0 over pg',
  'Drizzle 1.0 over postgres',
  'Prisma 7',
  'Prisma 8',
  'Knex',
  'TypeORM',
  'Sequelize',
];

for (const [who, connect] of Object.entries(WHO))
  describe(`when ${who} fails`, who === 'Supavisor' ? {} : { tags: 'release' }, () => {
    describe.for(MOMENTS)('%s', (moment) => {
      const options = moment === 'at the commit' ? {} : { tags: 'slow' };
      test.for(Object.entries(CALLS))(
        'nothing is lost or doubled in: %s',
        options,
        async ([, call]) => {
          const scene = createScene(await connect(), moment);
          await call(scene);
          expect(scene.hasFailed()).toBe(true);
        },
      );
    });
  });

for (const library of LIBRARIES)
  describe(
    `finish with ${library}`,
    ['pg', 'postgres'].includes(library) ? { tags: 'slow' } : { tags: 'release' },
    () => {
      test.for([
        ['before it begins', 'at login', 'succeeded'],
        ['in its callback', 'at login', 'dead'],
        ['before its commit', 'during a statement', 'dead'],
        ['after its commit', 'at the commit', 'succeeded'],
      ] as const)('calls its callback once if it is cut off %s', async ([when, moment, state]) => {
        const { run, fail, link } = createScene(await overTcp(SUPAVISOR), moment);
        const driver = await openDriver(library, link.url);
        onTestFinished(() => driver.close());
        let runs = 0;
        const ended = await run(async (ctx) => {
          if (when === 'before it begins') fail(/commit/);
          await driver.finish(ctx, async (open) => {
            runs += 1;
            if (when !== 'before it begins') fail(/commit/);
            await open.write('booked');
            return 'paid';
          });
        });
        const isDone = state === 'succeeded';
        expect(ended).toMatchObject(
          isDone ? { state, result: 'paid', error: undefined } : { state },
        );
        expect([runs, await notes(db.pool)]).toEqual([1, isDone ? ['booked'] : []]);
      });
    },
  );

test("a step that finished in time is saved although the fault outlasts the job's timeout", async () => {
  const { createApp, fail } = createScene(await overTcp(SUPAVISOR), 'during a statement');
  const charge = vi.fn<() => void>(() => {
    const now = vi.spyOn(webClock, 'now');
    const read = now.getMockImplementation();
    now.mockImplementation(() => Number(read?.()) + 18_000);
    fail(/save_step/);
  });
  const order = defineJob({
    type: 'order',
    timeout: '20 s',
    run: (_, ctx) => ctx.step('charge', charge),
  });
  const jobs = createApp([order]);
  await jobs.enqueue(order);
  await jobs.runDue().catch(String);
  expect(await db.select('select state from leasehold.steps')).toEqual(['done']);
  expect(charge).toHaveBeenCalledOnce();
});

test('finish does not repeat a callback that could not reach another service', async () => {
  const { run } = createScene(await overTcp({}), 'at login');
  const callback = vi
    .fn<() => Promise<void>>()
    .mockRejectedValue(new Error('connect ECONNREFUSED 127.0.0.1:443'));
  expect(await run((ctx) => ctx.finish(db.pool, callback))).toMatchObject({ state: 'dead' });
  expect(callback).toHaveBeenCalledOnce();
});

test.for([
  ['57014', 'paid'],
  ['42501', 'paid'],
  ['XX000', 'paid'],
  ['22P05', undefined],
] as const)(
  'after Postgres rejects one report with %s, the result is %s',
  async ([code, result]) => {
    const http = await createHttpSql(db);
    onTestFinished(() => http.close());
    const link = { ...(await overTcp({})), database: () => http.sql, isFailing: () => true };
    http.endpoint.faults.next({ kind: 'sql_error', code }, { match: /\.complete\(/ });
    const ended = await createScene(link, 'at login').run(() => 'paid');
    expect([ended?.state, ended?.result ?? undefined]).toEqual(['succeeded', result]);
  },
);

/** During the fault, each pause ends at once and moves the process's clock. The fault is over when that clock has moved by `FAULT_MS`. */
function createScene(link: Link, moment: Moment) {
  const log = new RecordingLog();
  const [sleep, after] = [webTimer.sleep.bind(webTimer), webTimer.after.bind(webTimer)];
  let [faultMs, skippedMs, hasFailed] = [0, 0, false];
  const recover = link.recover.bind(link);
  link.recover = () => {
    hasFailed ||= link.isFailing();
    recover();
  };
  vi.spyOn(webRandom, 'next').mockReturnValue(0.2);
  vi.spyOn(webClock, 'now').mockImplementation(() => Date.now() + skippedMs + faultMs);
  vi.spyOn(webTimer, 'sleep').mockImplementation(async (ms, signal) => {
    if (!link.isFailing()) return await sleep(ms, signal);
    faultMs += Math.max(ms, 0);
    if (faultMs >= FAULT_MS) link.recover();
  });
  const firstBeat = Promise.withResolvers<() => void>();
  vi.spyOn(webTimer, 'after').mockImplementation((ms, fire) => {
    if (new Error('Who sets this timer?').stack?.includes('keepUntil')) firstBeat.resolve(fire);
    return after(ms, fire);
  });

  const createApp = (list: NodeOptions['jobs'] = []) =>
    leasehold({ jobs: [receipt, ...list], database: link.database, logger: log });
  /** The job has one attempt, so it can't hide a lost attempt behind a retry. */
  const run = async (handler: (ctx: JobContext) => unknown, beforeClaim?: () => void) => {
    const order = defineJob({ type: 'order', maxAttempts: 1, run: (_, ctx) => handler(ctx) });
    const jobs = createApp([order]);
    const { id } = await jobs.enqueue(order);
    beforeClaim?.();
    // If a poll falls into the fault, `runDue` throws, but only after its jobs have ended.
    await jobs.runDue().catch(() => link.recover());
    if (beforeClaim) await jobs.runDue();
    return await jobs.get(id);
  };
  return {
    link,
    moment,
    log,
    createApp,
    run,
    hasFailed: () => hasFailed,
    fail: (name: RegExp) => link.fail(moment, name),
    beatNow: async () => {
      const beat = await firstBeat.promise;
      skippedMs = 10_000;
      beat();
    },
    runOnce: async (handler: (ctx: JobContext) => unknown, beforeClaim?: () => void) => {
      let runs = 0;
      const ended = await run(async (ctx) => {
        await handler(ctx);
        return (runs += 1);
      }, beforeClaim);
      expect(ended).toMatchObject({ state: 'succeeded', result: 1 });
    },
  };
}

async function overTcp(error: ErrorResponse, usesAppsPool = false): Promise<Link> {
  const pooler = await startFaultyPooler(db.pgUrl);
  onTestFinished(() => pooler.close());
  const pool = new pg.Pool({ connectionString: pooler.url }).on('error', () => undefined);
  return {
    ...pooler,
    database: usesAppsPool ? pool : () => pooler.url,
    booking: [
      pool,
      async (tx) => {
        await tx.query(BOOK);
      },
    ],
    fail: (moment, name) => pooler.fail(error, moment, name),
  };
}

async function overHttp(status: number, body: object): Promise<Link> {
  const { connectionString: url, close } = await createHttpSql(db);
  onTestFinished(close);
  const send = globalThis.fetch;
  let fault: { moment: Moment; name: RegExp } | undefined;
  let isFailing = false;
  vi.spyOn(globalThis, 'fetch').mockImplementation(async (to, init) => {
    // A request without a `query` is a whole transaction.
    const { query = 'commit' } = JSON.parse(init?.body as string) as { query?: string };
    if (fault?.moment === 'at login' || fault?.name.test(query)) {
      if (fault.moment === 'at the commit') await (await send(to, init)).text();
      [isFailing, fault] = [true, undefined];
    }
    return isFailing ? Response.json(body, { status }) : await send(to, init);
  });
  const sql = neon(url);
  return {
    url,
    database: (_, log) => openNeon(url, log),
    booking: [sql, [sql.query(BOOK)]] as never,
    fail: (moment, name) => void (fault = { moment, name }),
    isFailing: () => isFailing,
    recover: () => void (isFailing = false),
  };
}
