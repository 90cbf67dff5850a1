/** The samples of docs/guides/add-jobs-from-jobs.md, as the page prints them. */
import { stripTypeScriptTypes } from 'node:module';
import { runInThisContext } from 'node:vm';
import { expect, test } from 'vitest';
import * as z from 'zod';

import { defineJob, Snooze } from '../../../functions/package/index.ts';
import type { Job, JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { readSample } from '../../hosts/support/sample-app.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

type Run = (job: { attempt: number }, ctx: JobContext) => Promise<unknown>;
type Fault = (typeof FAULTS)[number];

const FAULTS = ['throws after an enqueue', 'throws at its end', 'passes its timeout'] as const;
/** The changes differ only in their ids, so their mails have equal payloads. */
const toChange = (id: string) => ({ id, orderId: '42', status: 'delayed' });

const db = await useDatabase();

test.for([
  ...FAULTS.map((fault) => ['in finish', fault, []] as const),
  // After a timeout, this sample's step never settles, so we couldn't wait for the late handler.
  ...FAULTS.slice(0, 2).map((fault) => ['by name', fault, ["ctx.step('read'"]] as const),
])('a fan-out %s that %s mails each invoice once', async ([, fault, parts]) => {
  const app = await startSample('invoice.remind-all', fault, ['// invoices.ts', ...parts]);
  await app.runLater();
  expect(await app.countUnfinished()).toBe(0);
  expect([...app.mails.values()].toSorted()).toEqual(['A', 'B', 'C']);
});

test.for(
  FAULTS.flatMap((fault) => [
    ['feed reader', fault, 'feed.read', [], { cursor: '0' }] as const,
    ['snoozing loop', fault, 'order.track', ['const trackOrder'], { orderId: '42' }] as const,
  ]),
)(
  "a %s that %s doesn't fork, and mails each change once",
  async ([, fault, type, parts, payload]) => {
    const app = await startSample(type, fault, ['// feed.ts', ...parts], payload);
    await app.runLater();
    expect(await app.countUnfinished()).toBe(1);
    expect(app.mails.size).toBe(2);
    app.changes.push(toChange('3'));
    await app.runLater();
    expect(await app.countUnfinished()).toBe(1);
    expect(app.mails.size).toBe(3);
  },
);

/** Loads the samples that contain `parts`, and runs the first job of this type, whose first attempt has the fault. */
async function startSample(type: string, fault: Fault, parts: readonly string[], payload?: object) {
  const changes = ['1', '2'].map(toChange);
  /** By idempotency key, because the provider skips a key that it knows. */
  const mails = new Map<string, string>();
  const definitions = new Map<string, Job>();
  const timedOut = Promise.withResolvers<void>();
  let firstRun: Promise<unknown> | undefined;
  const names = {
    Snooze,
    z,
    db: db.pool,
    findOpenInvoices: async () => ['A', 'B', 'C'],
    fetchHistory: async () => changes,
    fetchChanges: async (after: string) => ({
      changes: changes.slice(Number(after)),
      cursor: String(changes.length),
    }),
    sendReminder: (id: string, key: string) => void mails.set(key, id),
    sendStatus: ({ status }: { status: string }, key: string) => void mails.set(key, status),
    defineJob: (options: { type: string; run: Run }) => {
      const run: Run = (job, ctx) =>
        options.type === type && firstRun === undefined
          ? (firstRun = withFault(fault, timedOut.promise, options.run)(job, ctx))
          : options.run(job, ctx);
      const timeout = fault === 'passes its timeout' ? '2 s' : '1 min';
      const definition = defineJob({ ...options, timeout, run });
      definitions.set(options.type, definition);
      return definition;
    },
  };
  // Each sample gets a scope inside the one before it, in place of its imports.
  const code = parts
    .map((part) => stripTypeScriptTypes(readSample('guides/add-jobs-from-jobs.md', part)))
    .map((sample) => sample.replaceAll(/^import .*|^export /gm, ''))
    .reduceRight((inner, outer) => `${outer} { ${inner} }`);
  const load = runInThisContext(`({ ${Object.keys(names).join()} }) => { ${code} }`) as (
    given: object,
  ) => void;
  load(names);

  const options = { database: db.pool, logger: new RecordingLog(), ...NO_GRACE };
  const jobs = leasehold({ ...options, jobs: [...definitions.values()] });
  await jobs.enqueue(definitions.get(type) as Job, payload);
  await jobs.runDue();
  timedOut.resolve();
  await expect(firstRun).rejects.toBeInstanceOf(Error);
  return {
    changes,
    mails,
    runLater: async () => {
      await advanceClock(db.pool, '61 min');
      await jobs.runDue();
    },
    countUnfinished: async () =>
      (await jobs.list()).jobs.filter(({ state }) => state !== 'succeeded').length,
  };
}

function withFault(fault: Fault, timedOut: Promise<void>, run: Run): Run {
  return async (job, ctx) => {
    const enqueue = async (...args: never[]) => {
      await Reflect.apply(ctx.enqueue, ctx, args);
      throw new Error('A fault after an enqueue.');
    };
    if (fault === 'passes its timeout') await timedOut;
    const faulty = Object.create(ctx, { enqueue: { value: enqueue } }) as JobContext;
    await run(job, fault === 'throws after an enqueue' ? faulty : ctx);
    throw new Error('A fault at the end.');
  };
}
