/** What apps need from limits. Each need has more work than its budget allows in the measured time. */
import type { Call, Order } from './app.ts';
import type { Budgets } from './provider.ts';

export interface Need {
  readonly label: string;
  /** The provider enforces these, and the app declares the same. */
  readonly budgets: Budgets;
  /** How many jobs the budget allows per second, and the job with this index. */
  readonly jobsPerSecond: number;
  readonly order: (index: number) => Order;
  /** For how many seconds of the whole budget a call accounts. */
  readonly share: (call: Call) => number;
  /** The least share of the budget that must be used. Without it, the figures are only reported. */
  readonly minUse?: number;
  /** So many jobs wake at the same moment. */
  readonly herd?: number;
  /** For so long in the middle, the provider rejects all calls. */
  readonly outageMs?: number;
  /** It is measured for so many times as long as the others. */
  readonly timeFactor?: number;
  readonly isNodeOnly?: boolean;
}

export const API = [{ name: 'api', key: '' }];
const TYPES = ['mail', 'sms', 'push', 'workflow'] as const;

const oneRate = (perSecond: number) => ({
  budgets: { api: { perSecond } },
  jobsPerSecond: perSecond,
  order: (index: number): Order => ({ type: TYPES[index % TYPES.length] ?? 'mail', uses: API }),
  share: () => 1 / perSecond,
  minUse: 0.9,
});

/** Calls of 100 to 900 tokens, which the app estimates at this multiple. */
const tokens = (factor: number) => ({
  budgets: { llm: { perSecond: 10_000 } },
  jobsPerSecond: 20,
  order: (index: number): Order => {
    const cost = 100 + ((index * 337) % 801);
    return {
      type: index % 2 === 0 ? 'mail' : 'workflow',
      uses: [{ name: 'llm', key: 'model', cost, estimate: cost * factor }],
      ms: 100,
    };
  },
  share: ({ uses }: Call) => (uses[0]?.cost ?? 0) / 10_000,
});

export const NEEDS: Readonly<Record<string, Need>> = {
  shared: { label: 'three types and a step share 10 calls a second', ...oneRate(10) },
  tokens: { label: '600,000 tokens a minute', ...tokens(1), minUse: 0.9 },
  plans: {
    label: 'five free tenants run 1 at once, a paid one 10',
    budgets: { plan: { concurrency: 1 }, 'plan:paid': { concurrency: 10 } },
    jobsPerSecond: 15,
    order: (index) => ({
      type: 'mail',
      uses: [{ name: 'plan', key: index % 15 < 5 ? `free ${index % 15}` : 'paid' }],
      ms: 1000,
    }),
    share: () => 1 / 15,
    minUse: 0.9,
  },
  shops: {
    label: 'five shops with 4 calls a second, jobs of four steps',
    budgets: { shop: { perSecond: 4 } },
    jobsPerSecond: 5,
    order: (index) => ({
      type: 'workflow',
      steps: 4,
      uses: [{ name: 'shop', key: `${index % 5}` }],
    }),
    share: () => 1 / 20,
    minUse: 0.9,
  },
  pause: {
    label: 'a 429 holds back an account of 40 calls a second',
    ...oneRate(40),
    timeFactor: 2,
    outageMs: 2000,
  },
  herd: {
    label: '1,000 workflows wake before 50 calls a second',
    ...oneRate(50),
    timeFactor: 2.5,
    order: () => ({ type: 'workflow', uses: API, wakeAt: Date.now() + 3_600_000 }),
    herd: 1000,
    minUse: 0.7,
  },
  slow: { label: '1 call a second', ...oneRate(1) },
  overestimate: {
    label: 'tokens, estimated 5 times too high, with a burst of 8,000',
    ...tokens(5),
    // The burst must hold the estimates of all calls that run at once.
    budgets: { llm: { perSecond: 10_000, burst: 8000 } },
    isNodeOnly: true,
  },
  underestimate: { label: 'tokens, estimated 5 times too low', ...tokens(0.2), isNodeOnly: true },
  'two-limits': {
    label: '30 calls a second, and 2 at once for each of five tenants',
    ...oneRate(30),
    budgets: { api: { perSecond: 30 }, plan: { concurrency: 2 } },
    order: (index) => ({
      type: 'mail',
      uses: [...API, { name: 'plan', key: `${index % 5}` }],
      ms: 100,
    }),
    isNodeOnly: true,
  },
  'many-keys': {
    label: '1,000 keys with a call every 4 seconds',
    ...oneRate(1000 / 4),
    budgets: { shop: { perSecond: 1 / 4 } },
    order: (index) => ({ type: 'mail', uses: [{ name: 'shop', key: `${index % 1000}` }] }),
    isNodeOnly: true,
  },
};
