/** `leasehold/serverless`, without a framework. */
import { expect, test } from 'vitest';
import { acceptanceSuite, many } from './suite.ts';
import { functionHost } from '../support/functions/host.ts';

acceptanceSuite(functionHost('netlify'));
const onSupabase = acceptanceSuite(functionHost('supabase'));

test(
  'on Supabase, a backlog outlasts the life of its process, and loses no attempt',
  { timeout: 120_000 },
  async () => {
    const shop = await onSupabase.deploy({ maxConcurrency: 2, variables: { MAX_DURATION: '16' } });
    await shop.add(
      ...many(40, { type: 'image.resize', name: 'image', ms: 1000, options: { maxAttempts: 1 } }),
    );
    // As the database does there.
    const countLeft = async (): Promise<number> => {
      await shop.host.fireCron();
      return (await shop.select('select 1 from leasehold.job_state where lane < 5')).length;
    };
    await expect.poll(countLeft, { timeout: 100_000, interval: 1000 }).toBe(0);
    await shop.finish();
    const runs = shop.observer.runs();
    expect(runs.map(({ state }) => state)).toEqual(Array.from({ length: 40 }, () => 'done'));
    expect(new Set(runs.map(({ process }) => process)).size).toBeGreaterThan(1);
  },
);

test.each([
  { settings: {}, slots: 10 },
  { settings: { maxConcurrency: 12 }, slots: 12 },
])(
  'on Supabase with $settings, all queues and job types share $slots slots',
  { timeout: 60_000 },
  async ({ settings, slots }) => {
    const shop = await onSupabase.deploy(settings);
    const types = ['image.resize', 'email.send', 'email.digest', 'video.export'] as const;
    // Each request starts workers of its own, without the dispatcher.
    await Promise.all(types.map((type) => shop.add(...many(8, { type, name: type }))));
    await shop.observer.until(() => shop.observer.running().length >= slots);
    await shop.host.fireCron();
    await shop.finish();
    expect(shop.observer.runs()).toHaveLength(32);
    expect(shop.observer.peak()).toBe(slots);
  },
);

test(
  'on Supabase, a backlog stays within the budget of calls, and each job runs once',
  { timeout: 120_000 },
  async () => {
    const shop = await onSupabase.deploy({});
    await shop.add(...many(100, { type: 'image.resize', name: 'image', ms: 50 }));
    await shop.finish();
    expect(shop.observer.runs()).toHaveLength(100);
    expect(shop.host.output()).not.toContain('Rate limit exceeded');
  },
);
