/**
 * A backfill that is started twice at once and then repeated, beside a live job with the same dedup
 * key.
 */
import { defineJob, unchecked } from 'leasehold';
import { uuidv7 } from 'uuidv7';

import type { App } from './app.ts';
import { PRINT } from './plan.ts';
import type { Plan } from './plan.ts';

/** The job `head` adds a successor. */
export function definePrint(queue: string) {
  const print = defineJob({ type: PRINT, queue, schema: unchecked<{ name: string }>() });
  return print.implement(async ({ payload }, ctx) => {
    if (payload.name === 'head') await ctx.enqueue('next', print, { name: 'tail' });
  });
}

export async function startPrints({ jobs, print }: App, { backfill }: Plan): Promise<void> {
  const keys = backfill?.orderingKey === undefined ? {} : { orderingKey: backfill.orderingKey };
  await jobs.enqueue(print, { name: 'head' }, { ...keys, tx: null });
  await jobs.enqueue(print, { name: 'keyed' }, { ...keys, dedupKey: PRINT, tx: null });
}

export async function runBackfill({ jobs, print }: App, { backfill }: Plan): Promise<void> {
  const pace = backfill?.perSecond === undefined ? {} : { perSecond: backfill.perSecond };
  const options = { id: uuidv7(), ...pace, tx: null };
  const run = () => jobs.rerunMany({ where: { type: print } }, options);
  const addLive = () => jobs.enqueue(print, { name: 'live' }, { dedupKey: PRINT, tx: null });
  await Promise.all([run(), run(), addLive()]);
  await run();
}
