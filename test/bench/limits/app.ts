/** The app of `npm run bench -- limits`, for Node and for workerd. The payload of a job says which calls it makes. */
import { defineJob, defineLimit, RetryAfter, unchecked } from '../../../functions/package/index.ts';
import type { Jobs, LimitOptions, LimitValues } from '../../../functions/package/index.ts';

export interface AppSettings {
  readonly providerUrl: string;
  readonly limits: readonly LimitOptions[];
}

/** One call to the provider. */
export interface Call {
  /** The provider charges `cost`, by default 1. With an `estimate`, the app learns that only from the response. */
  readonly uses: readonly { name: string; key: string; cost?: number; estimate?: number }[];
  /** How long the response takes. */
  readonly ms?: number;
  readonly tenant?: string;
  readonly priority?: 'urgent';
}

export interface Order extends Call {
  readonly type: 'mail' | 'sms' | 'push' | 'fair' | 'workflow' | 'hot-key' | 'hot-queue';
  /** A workflow may sleep first, and makes the call in so many steps. */
  readonly wakeAt?: number;
  readonly steps?: number;
}

/** The highest rate that a queue may have. No worker reaches it, so only the cost of counting shows. */
const HOT_RATE = { units: 10_000, per: '100 ms' } as const;

export function createApp(settings: AppSettings) {
  const limits = settings.limits.map((options) => defineLimit(options));
  const schema = unchecked<Order>();
  const limit = ({ uses }: Call) =>
    uses.flatMap(
      ({ name, key, cost, estimate }) =>
        limits
          .find((one) => one.name === name)
          ?.for(key, { cost: estimate ?? cost, actual: () => cost }) ?? [],
    );
  const run = async ({ payload }: { payload: Order }): Promise<void> => {
    const response = await fetch(settings.providerUrl, {
      method: 'POST',
      body: JSON.stringify(payload),
    });
    await response.text();
    if (response.status === 429) throw new RetryAfter(response.headers.get('retry-after'));
  };
  const priority = (order: Order) => order.priority;
  const types = {
    mail: defineJob({ type: 'mail', schema, limit, run, priority }),
    sms: defineJob({ type: 'sms', schema, limit, run }),
    push: defineJob({ type: 'push', schema, limit, run }),
    fair: defineJob({
      type: 'fair',
      schema,
      limit,
      run,
      priority,
      fairShare: ({ tenant }) => tenant ?? '',
    }),
    workflow: defineJob({
      type: 'workflow',
      schema,
      run: async ({ payload }, ctx) => {
        if (payload.wakeAt !== undefined) await ctx.sleep('sleep', new Date(payload.wakeAt));
        for (let step = 0; step < (payload.steps ?? 1); step += 1)
          await ctx.step(`call ${step}`, () => run({ payload }), { limit: limit(payload) });
      },
    }),
    'hot-key': defineJob({ type: 'hot-key', schema, limit, run: () => undefined }),
    'hot-queue': defineJob({
      type: 'hot-queue',
      schema,
      rateLimit: { units: HOT_RATE.units, per: HOT_RATE.per },
      run: () => undefined,
    }),
  };
  return {
    options: { jobs: Object.values(types), limits },
    /** Adds up to 1,000 orders in one commit. Under `/values`, it sets the values of a key. */
    handle: async (jobs: Pick<Jobs, 'enqueue' | 'limits'>, request: Request): Promise<Response> => {
      if (request.url.endsWith('/values')) {
        const [name, key, values] = JSON.parse(await request.text()) as [
          string,
          string,
          LimitValues,
        ];
        await jobs.limits.set({ name, key }, values);
        return new Response('Set.');
      }
      const orders = JSON.parse(await request.text()) as Order[];
      await jobs.enqueue(orders.map((order) => types[order.type].job(order)));
      return new Response('Added.');
    },
  };
}
