/**
 * An app whose code differs by the variable `RELEASE`. It stands in for `shop.ts`. The observer knows a run as `<name>@<release>`.
 *
 * - `first`, and `fixed`, which differs only inside a function that the handlers call.
 * - `second` lowers both limits, replaces the cron, and adds two types. One is a listener, and the other
 *   shares the queue of an old type.
 */
import { defineEvent, defineJob, defineLimit, unchecked } from 'leasehold';
import type { Duration, HandlerJob, Job, Jobs } from 'leasehold';

/** The body of a `POST`. Without `ms`, the job lasts until the observer releases it. */
export interface Addition {
  readonly type: 'beat' | 'export' | 'fresh' | 'mail.old' | 'mail.fresh';
  readonly name: string;
  readonly ms?: number;
  readonly delay?: Duration;
  readonly count?: number;
  readonly orderingKey?: string;
}

export function createShop(env: Readonly<Record<string, string | undefined>>) {
  const { RELEASE = 'first', ROLE, OBSERVER_URL = '' } = env;
  const isSecond = RELEASE === 'second';
  const visit = async ({ name, ms }: Pick<Addition, 'name' | 'ms'>): Promise<void> => {
    const body = JSON.stringify({ name: `${name}@${RELEASE}`, ms });
    await (await fetch(OBSERVER_URL, { method: 'POST', body })).text();
  };
  const schema = unchecked<Addition>();
  const common = {
    schema,
    ...(ROLE !== 'producer' && { run: ({ payload }: HandlerJob<Addition>) => visit(payload) }),
  };
  const all: Job<string, Addition>[] = [
    defineJob({ ...common, type: 'beat', concurrency: isSecond ? 20 : 50 }),
    defineJob({ ...common, type: 'export', timeout: '5 min' }),
    defineJob({ ...common, type: 'mail.old', queue: 'mail' }),
  ];
  if (isSecond)
    all.push(
      defineJob({ ...common, type: 'fresh', on: [defineEvent({ type: 'placed', schema })] }),
      defineJob({ ...common, type: 'mail.fresh', queue: 'mail' }),
    );
  const report = defineJob({
    type: isSecond ? 'report.new' : 'report.old',
    cron: '0 3 1 1 *',
    run: () => undefined,
  });
  return {
    options:
      ROLE === 'producer'
        ? { name: 'shop', jobs: all }
        : {
            name: 'shop',
            jobs: [...all, report],
            limits: [defineLimit({ name: 'api', concurrency: isSecond ? 2 : 10 })],
          },
    handle: async (request: Request, jobs: Pick<Jobs, 'enqueue'>): Promise<Response> => {
      const addition = (await request.json()) as Addition;
      const { type, delay, orderingKey, count = 1 } = addition;
      const options = { ...(delay && { delay }), ...(orderingKey && { orderingKey }) };
      // In a gradual deployment, the request may have reached a version without this type.
      const job = all.find((one) => one.type === type);
      if (job === undefined) return new Response(null, { status: 404 });
      await jobs.enqueue(Array.from({ length: count }, () => job.job(addition, options)));
      return new Response(RELEASE);
    },
  };
}
