/** Netlify ends a chain of self-calls after about nine hops. */
import { expect, test } from 'vitest';

import { useHost } from '../support/deploy.ts';
import { functionHost } from '../support/functions/host.ts';
import type { OtherApp } from '../support/host.ts';

const APP: OtherApp = {
  packages: [],
  code: `
import { defineJob, unchecked } from 'leasehold';
const common = { schema: unchecked(), timeout: '50 s', maxAttempts: 1, run: (_, ctx) => ctx.timeLeftMs() };
const all = {
  plain: defineJob({ ...common, type: 'plain' }),
  limited: defineJob({ ...common, type: 'limited', concurrency: 5 }),
  keyed: defineJob({ ...common, type: 'keyed', orderingKey: () => 'key' }),
};
export const createShop = () => ({
  options: { jobs: Object.values(all) },
  openOutlet: () => undefined,
  handle: async (request, jobs) => {
    if (request.method !== 'POST') return new Response('Open.');
    const [{ type, count }] = await request.json();
    for (let left = count; left > 0; left -= 500)
      await jobs.enqueue(Array.from({ length: Math.min(left, 500) }, (_, at) => all[type].job(at)));
    return Response.json([]);
  },
});`,
};
const deploy = useHost(functionHost('netlify', APP));
const LEFT = 'select count(*)::int from leasehold.job_state';
const WHOLE = `select count(*)::int from leasehold.job_events where type = 'completed' and result::numeric > 49000`;

test.for([
  { type: 'plain', count: 1500 },
  { type: 'limited', count: 1500 },
  { type: 'keyed', count: 400 },
])(
  '$count $type jobs finish without a cron, and each gets its whole time',
  { timeout: 320_000 },
  async (order) => {
    const shop = await deploy({ variables: { LOAD: order.type } });
    await shop.add(order as never);
    await expect.poll(() => shop.select(LEFT), { timeout: 300_000, interval: 500 }).toEqual([0]);
    expect(await shop.select(WHOLE)).toEqual([order.count]);
  },
);

test.for([1, 2, 3, 4])(
  'with a 508 after hop %i, the cron finishes a backlog, and each job gets its whole time',
  { timeout: 200_000 },
  async (hops) => {
    const shop = await deploy({ variables: { MAX_HOPS: String(hops) } });
    const count = hops === 1 ? 2 : 20;
    await shop.add({ type: 'keyed', count } as never);
    const countLeft = async () => {
      await shop.host.fireCron();
      return await shop.select(LEFT);
    };
    await expect.poll(countLeft, { timeout: 180_000, interval: 3000 }).toEqual([0]);
    expect(await shop.select(WHOLE)).toEqual([count]);
  },
);
