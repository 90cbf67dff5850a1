/** Leasehold's side of `npm run bench -- functions`. The benchmark bundles it with the packed package, and sets `OPTIONS`. */
import { env } from 'cloudflare:workers';
import { defineJob, unchecked } from 'leasehold';
import { leasehold, LeaseholdTimer as Timer } from 'leasehold/cloudflare';

import { count, serve, work, type Payload } from './race.ts';

const schema = unchecked<Payload>();
const plain = defineJob({ type: 'plain', schema, run: ({ payload }) => work(payload) });
const ordered = defineJob({
  type: 'ordered',
  schema,
  orderingKey: () => 'key',
  run: ({ payload }) => work(payload),
});
const ignore = (): void => undefined;
const jobs = leasehold({
  jobs: [plain, ordered],
  // Each line would cost the benchmark's own process time, and that process shares the cores.
  logger: { ...console, debug: ignore, info: ignore },
  ...(JSON.parse((env as { OPTIONS: string }).OPTIONS) as object),
});

export default jobs.worker({
  fetch: (request: Request) =>
    serve(request, (payloads, { hasKey }) => {
      const job = hasKey ? ordered : plain;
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
