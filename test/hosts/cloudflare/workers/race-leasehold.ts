/** Leasehold's side of `npm run bench -- functions`. The benchmark bundles it with the packed package, and sets `OPTIONS`. */
import { neon, neonConfig } from '@neondatabase/serverless';
import { env } from 'cloudflare:workers';
import { defineJob, unchecked } from 'leasehold';
import type { Job } from 'leasehold';
import { leasehold, LeaseholdTimer as Timer } from 'leasehold/cloudflare';

import { ADD_RECEIPT, count, serve, work, type Payload } from './race.ts';

const { DATABASE_URL } = env as { DATABASE_URL: string };
neonConfig.fetchEndpoint = `http://${new URL(DATABASE_URL).host}/sql`;
const sql = neon(DATABASE_URL);
const schema = unchecked<Payload>();
const plain = defineJob({ type: 'plain', schema, run: ({ payload }) => work(payload) });
const ordered = defineJob({
  type: 'ordered',
  schema,
  orderingKey: () => 'key',
  run: ({ payload }) => work(payload),
});
const kinds = {
  'fails-once': defineJob({
    type: 'fails-once',
    schema,
    backoff: '1 ms',
    run: async ({ payload, attempt }) => {
      await work(payload);
      if (attempt === 1) throw new Error('Busy.');
    },
  }),
  'five-steps': defineJob({
    type: 'five-steps',
    schema,
    run: async ({ payload }, ctx) => {
      for (const step of [1, 2, 3, 4]) await ctx.step(`step ${step}`, () => step);
      await ctx.step('step 5', () => work(payload));
    },
  }),
  finish: defineJob({
    type: 'finish',
    schema,
    run: async ({ payload }, ctx) => {
      await work(payload);
      return await ctx.finish(sql, [sql.query(ADD_RECEIPT, [payload.addedAt])]);
    },
  }),
};
const ignore = (): void => undefined;
const jobs = leasehold({
  jobs: [plain, ordered, ...Object.values(kinds)],
  // Each line would cost the benchmark's own process time, and that process shares the cores.
  logger: { ...console, debug: ignore, info: ignore, warn: ignore },
  ...(JSON.parse((env as { OPTIONS: string }).OPTIONS) as object),
});

export default jobs.worker({
  fetch: (request: Request) =>
    serve(request, (payloads, { hasKey, kind }) => {
      const job: Job<string, Payload> = kind ? kinds[kind] : hasKey ? ordered : plain;
      const [first] = payloads;
      return first && payloads.length === 1
        ? jobs.enqueue(job, first)
        : jobs.enqueue(payloads.map((payload) => job.job(payload)));
    }),
});

/** Counts what Cloudflare bills. */
export class LeaseholdTimer extends Timer {
  constructor(...args: ConstructorParameters<typeof Timer>) {
    countCalls(args[0].storage, ['put', 'setAlarm', 'deleteAlarm'], 'storageWrites');
    super(...args);
  }
}
countCalls(
  LeaseholdTimer.prototype,
  ['alarm', 'wakeAt', 'check', 'run', 'changed'],
  'objectRequests',
);

function countCalls(target: object, names: string[], counter: Parameters<typeof count>[0]): void {
  for (const name of names) {
    const method = Reflect.get(target, name) as (...args: unknown[]) => unknown;
    Reflect.set(target, name, function (this: unknown, ...args: unknown[]) {
      count(counter);
      return method.apply(this, args);
    });
  }
}
