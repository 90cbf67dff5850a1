import { beforeEach } from 'vitest';

import {
  defineJob,
  defineLimit,
  PermanentError,
  TransientError,
  unchecked,
} from '../../../../functions/package/index.ts';
import type { EnqueueOptions, JobContext } from '../../../../functions/package/index.ts';
import { leasehold } from '../../../../functions/package/node.ts';
import type { NodeJobs } from '../../../../functions/package/node.ts';
import { useApp } from '../../../support/app.ts';
import { advanceAllClocks, NO_GRACE } from '../../../support/clock.ts';
import type { FixtureOptions } from '../../../support/fixture.ts';
import { withJobs } from '../../../support/with-jobs.ts';

type Script = (ctx: JobContext) => unknown;

export const roomy = defineLimit({ name: 'roomy', concurrency: 100 });
export const refuse = (): Promise<never> =>
  Promise.reject(new PermanentError('Sold out.', { code: 'sold_out' }));
export const timeOut = (): Promise<never> => Promise.reject(new TransientError('No response.'));

/** `useApp` with a saga and its child, whose handlers the test writes, and a service that books by idempotency key. */
export async function useSagaApp(options?: FixtureOptions) {
  const scripts: { saga?: Script; child?: Script; undo?: (name: unknown) => unknown } = {};
  /** By idempotency key. */
  const booked = new Map<string, string>();
  /** Each booking as `+name`, and each undo as `-name`. */
  const ledger: string[] = [];
  const land = (name: string, key: string): string => {
    if (!booked.has(key)) ledger.push(`+${name}`);
    booked.set(key, name);
    return name;
  };
  const takeBack = async (name: unknown): Promise<void> => {
    await scripts.undo?.(name);
    ledger.push(`-${String(name)}`);
  };
  const unbook = defineJob({
    type: 'unbook',
    find: ({ undoes }) => booked.get(undoes.idempotencyKey),
    run: ({ undoes }) => takeBack(undoes.result),
  });
  const blind = defineJob({ type: 'blind', run: ({ undoes }) => takeBack(undoes?.result) });
  const saga = defineJob({ type: 'saga', maxAttempts: 1, run: (_job, ctx) => scripts.saga?.(ctx) });
  const child = defineJob({
    type: 'child',
    schema: unchecked<void>(),
    maxAttempts: 1,
    run: (_job, ctx) => scripts.child?.(ctx),
  });
  const list = [unbook, blind, saga, child];
  const base = withJobs(await useApp({ ...options, jobs: list }));
  const { pool } = base.app.database;
  let runner: NodeJobs;
  beforeEach(() => {
    runner = leasehold({
      ...NO_GRACE,
      database: pool,
      logger: base.app.log,
      jobs: list,
      limits: [roomy],
    });
    ledger.length = 0;
    booked.clear();
    delete scripts.undo;
  });
  /** Lets this time pass, and runs all that is due. Returns the ledger. */
  const run = async (time: Parameters<typeof advanceAllClocks>[1] = 1): Promise<string> => {
    await advanceAllClocks(pool, time);
    await runner.runDue();
    return ledger.join(' ');
  };
  return {
    ...base,
    pool,
    scripts,
    ledger,
    booked,
    land,
    run,
    unbook,
    blind,
    saga,
    child,
    start: async (script: Script, options?: EnqueueOptions) => {
      scripts.saga = script;
      const { id } = await base.jobs.enqueue(saga, undefined, options);
      await run();
      return id;
    },
    book: (ctx: JobContext, name: string) =>
      ctx.step(name, ({ idempotencyKey }) => land(name, idempotencyKey), { undo: unbook.job() }),
    /** `after` runs once the ticket is issued. */
    issue: (ctx: JobContext, after?: () => unknown) =>
      ctx.step(
        'ticket',
        async ({ idempotencyKey }) => [land('ticket', idempotencyKey), await after?.()][0],
        {
          pivot: true,
          maxAttempts: 2,
          check: ({ idempotencyKey }) => booked.get(idempotencyKey),
        },
      ),
    stateOf: async (id: string) => (await base.jobs.get(id))?.state,
  };
}
