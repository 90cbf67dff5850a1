/** Leasehold in Node and in functions. The caller imports the packed package, whose entry point differs by host. */
import type * as Core from '../../../functions/package/index.ts';
import type * as Node from '../../../functions/package/node.ts';
import {
  getKey,
  pick,
  SLOTS,
  typeNames,
  type Handler,
  type Payload,
  type Row,
  type System,
} from './rows.ts';

const MAX_ENQUEUE_ALL = 1000;

export function openLeasehold(
  { defineJob, unchecked }: typeof Core,
  leasehold: typeof Node.leasehold,
  row: Row,
  handler: Handler,
): System {
  const child = defineJob({ type: 'child', schema: unchecked<Payload>(), run: () => 1 });
  const definitions = typeNames(row).map((type) =>
    defineJob({
      type,
      ...(row.name === 'limit-of-5' && { concurrency: row.slots }),
      schema: unchecked<Payload>(),
      run: ({ payload }, ctx) =>
        handler(payload, {
          step: (name, run) => ctx.step(name, run),
          call: () => ctx.call('child', child, payload),
        }),
    }),
  );
  const jobs = leasehold({ jobs: [...definitions, child] });
  return {
    fill: async (payloads) => {
      const all = payloads.map((payload) =>
        pick(definitions, payload).job(payload, { orderingKey: getKey(row, payload) }),
      );
      while (all.length > 0) await jobs.enqueue(all.splice(0, MAX_ENQUEUE_ALL));
    },
    start: () => jobs.start({ concurrency: SLOTS }),
    add: async (payload) => {
      const job = await jobs.enqueue(pick(definitions, payload), payload);
      return () => jobs.result(job, { timeout: '1 min' });
    },
  };
}
