import { setTimeout as sleep } from 'node:timers/promises';
import type { Order } from './limits/app.ts';
import { API, NEEDS, type Need } from './limits/needs.ts';
import type { SeenCall } from './limits/provider.ts';
import { openStages, type Stage } from './limits/stage.ts';
import type { Bench, Table, Target } from './support/bench.ts';
import { median } from './support/stats.ts';

type Sizes = {
  seconds: number;
  backlog: number;
  hotJobs: number;
  hotSlots: number;
  repeats: number;
};

/** One row of a table, by column. */
interface Measured {
  readonly title: string;
  readonly cells: Readonly<Record<string, string | number>>;
  readonly targets: readonly Target[];
}

const BACKLOG_RATE = 20;
/** As `HOT_RATE` of the queue. */
const HOT_BUDGETS = { api: { perSecond: 100_000 } };
/** Longer than the pause between two polls of an idle process. */
const HERD_NOTICE_MS = 2200;
/** At first, buckets are full and connections are new. Not whole seconds, or a slow rate would have calls right at both ends. */
const WARM_UP_MS = 2500;
const TIMEOUT_MS = 120_000;

const hosts = ['node', 'workerd'];
const scenarios = [...Object.keys(NEEDS), 'backlog', 'hot-key'];

export const limitsBench: Bench<
  Sizes & { hosts: readonly string[]; scenarios: readonly string[] }
> = {
  name: 'limits',
  summary:
    'how much of an API’s budget jobs use under defineLimit, how many calls get a 429, and what waiting costs',
  full: { hosts, scenarios, seconds: 6, backlog: 100_000, hotJobs: 3000, hotSlots: 10, repeats: 3 },
  short: {
    hosts,
    scenarios: ['plans', 'backlog', 'hot-key'],
    seconds: 1,
    backlog: 500,
    hotJobs: 200,
    hotSlots: 10,
    repeats: 1,
  },
  run: async ({ server, progress }, parameters) => {
    const stages = await openStages(server);
    const results: Measured[] = [];
    const measure = async (scenario: string, host: string): Promise<Measured | undefined> => {
      const need = NEEDS[scenario];
      if (host !== 'node' && (need?.isNodeOnly || scenario === 'hot-key')) return undefined;
      if (need)
        return stages.run(host, need.budgets, (stage) => measureNeed(stage, need, parameters));
      if (scenario === 'backlog')
        return stages.run(host, { api: { perSecond: BACKLOG_RATE } }, (stage) =>
          measureBacklog(stage, parameters),
        );
      return compareHot(parameters, (type) =>
        stages.run(
          host,
          HOT_BUDGETS,
          (stage) => measureHot(stage, type, parameters),
          parameters.hotSlots,
        ),
      );
    };
    try {
      for (const scenario of parameters.scenarios) {
        for (const host of parameters.hosts) {
          progress.show(`${scenario} on ${host}`);
          const result = await measure(scenario, host);
          if (result === undefined) continue;
          results.push({
            title: result.title,
            cells: { scenario, host, ...result.cells },
            targets: result.targets.map((one) => ({
              ...one,
              name: `${scenario} on ${host}: ${one.name}`,
            })),
          });
        }
      }
    } finally {
      await stages.close();
    }
    return {
      tables: toTables(results),
      targets: results.flatMap(({ targets }) => targets),
      notes: [
        'node is three processes with default settings. workerd is the emulator of Cloudflare’s paid plan, not the real cloud.',
      ],
    };
  },
};

/** Each 429 counts. The budget counts after the warm-up, or from the moment at which a herd is due, but not during an outage. */
async function measureNeed(stage: Stage, need: Need, sizes: Sizes): Promise<Measured> {
  const { provider, add, count } = stage;
  const { outageMs = 0, minUse, herd } = need;
  const seconds = sizes.seconds * (need.timeFactor ?? 1);
  if (outageMs > 0) await recordPauses(stage);
  await add(herd ?? need.jobsPerSecond * (seconds + 6), need.order);
  const from = herd
    ? await wakeHerd(stage, herd)
    : WARM_UP_MS + (await waitFor('first call', () => provider.calls[0]?.at));
  await sleep(Math.max(0, from + seconds * 500 - Date.now()));
  provider.rejectFor(outageMs);
  await sleep(outageMs);
  const until = from + seconds * 1000 + provider.getOutageMs();
  await sleep(Math.max(0, until - Date.now()));

  const calls = provider.calls.filter(({ at }) => at < until);
  const accepted = calls.filter(({ isAccepted }) => isAccepted);
  const rejected = calls.length - accepted.length;
  // A long call at either end counts only in part.
  const partOf = ({ at, ms = 1 }: SeenCall) =>
    Math.max(0, Math.min(until, at + ms) - Math.max(from, at)) / ms;
  const used = accepted.reduce((sum, call) => sum + need.share(call) * partOf(call), 0) / seconds;
  const targets: Target[] = [];
  if (minUse !== undefined)
    targets.push(atMost('calls with a 429', (100 * rejected) / calls.length, 1, ' %'), {
      name: 'share of the budget used',
      measured: used,
      bound: minUse,
      kind: 'least',
    });
  if (outageMs > 0) {
    const wasPaused = (await count('leasehold.limit_keys where paused_until is not null')) > 0;
    targets.push(
      atMost(
        'acquisitions during the pause',
        wasPaused ? await count('public.during_pause') : Number.NaN,
        0,
      ),
    );
  }
  return {
    title: 'Calls to an API with token buckets',
    cells: {
      need: need.label,
      seconds,
      calls: calls.length,
      'with a 429': rejected,
      'budget used': used,
    },
    targets,
  };
}

/** How long a herd takes to fall asleep depends on the machine, so its time to wake is set afterwards. Returns that time. */
async function wakeHerd({ add, count, database }: Stage, size: number): Promise<number> {
  await waitFor(
    'sleeping herd',
    async () =>
      (await count(`leasehold.job_state where waits_for = 'sleep'`)) === size || undefined,
  );
  const at = new Date(Date.now() + HERD_NOTICE_MS);
  await database.pool.query(
    'with s as (update leasehold.steps set until = $1) update leasehold.job_state set run_at = $1',
    [at],
  );
  // The host's timer knows nothing of that update, so one more workflow sets it.
  await add(1, () => ({ type: 'workflow', uses: API, wakeAt: at.getTime() }));
  return at.getTime();
}

/** The provider can't tell whether a call was on its way when the 429 was stored, but a trigger can. */
async function recordPauses({ database }: Stage): Promise<void> {
  await database.pool.query(`
    create table public.during_pause (job_id uuid);
    grant insert on public.during_pause to public;
    create function public.record_pause() returns trigger language plpgsql as $$ begin
      insert into public.during_pause select new.job_id from leasehold.limit_keys k where k.id = new.key_id and k.paused_until > new.at;
      return null;
    end $$;
    create trigger record_pause after insert or update on leasehold.permits
    for each row when (new.state <> 'reserved') execute function public.record_pause()`);
}

/** Claims count from the first job on. Invocations count from the last, because the requests that add jobs are some too. */
async function measureBacklog(stage: Stage, { backlog, seconds }: Sizes): Promise<Measured> {
  const { app, provider, add } = stage;
  const order = { type: 'fair', uses: API, tenant: 'large' } as const;
  const begun = Date.now();
  await add(backlog, () => order);
  const from = Date.now();
  const before = { ...(await app.usage()), calls: provider.calls.length };
  const timeWait = async (late: Order): Promise<number> => {
    const addedAt = Date.now();
    await add(1, () => late);
    const { at } = await waitFor('call of a late job', () =>
      provider.calls.find(
        ({ tenant, priority }) => tenant === late.tenant && priority === late.priority,
      ),
    );
    return (at - addedAt) / 1000;
  };
  await sleep(seconds * 500);
  const [urgent, newTenant] = await Promise.all([
    timeWait({ ...order, priority: 'urgent' }),
    timeWait({ ...order, tenant: 'new' }),
    sleep(seconds * 500),
  ]);
  const started = provider.calls.length - before.calls;
  const used = started / BACKLOG_RATE / ((Date.now() - from) / 1000);
  const after = await app.usage();
  const invocations = (after.invocations - before.invocations) / started;
  const claims = (await countClaims(stage)) / provider.calls.length;
  return {
    title: `A backlog of ${backlog.toLocaleString('en-GB')} jobs behind ${BACKLOG_RATE} calls a second`,
    cells: {
      's to enqueue': (from - begun) / 1000,
      'budget used': used,
      'claims per start': claims,
      'invocations per start': invocations,
      'object requests per start': (after.objectRequests - before.objectRequests) / started,
      's for an urgent job': urgent,
      's for a new tenant': newTenant,
    },
    targets: [
      atMost('claims per started job', claims, 2),
      ...(Number.isNaN(before.invocations)
        ? []
        : [atMost('invocations per started job', invocations, 2)]),
      atMost('wait of an urgent job', urgent, 3, ' s'),
      atMost('wait of a new tenant', newTenant, 3, ' s'),
    ],
  };
}

async function compareHot(
  { repeats, hotJobs }: Sizes,
  measure: (type: Order['type']) => Promise<number>,
): Promise<Measured> {
  const ofKey: number[] = [];
  const ofQueue: number[] = [];
  for (let round = 0; round < repeats; round += 1) {
    ofKey.push(await measure('hot-key'));
    ofQueue.push(await measure('hot-queue'));
  }
  const ratio = median(ofKey) / median(ofQueue);
  return {
    title: `Jobs per second, for ${hotJobs.toLocaleString('en-GB')} empty jobs under a rate that they never reach`,
    cells: { 'one key': median(ofKey), 'rateLimit of a queue': median(ofQueue), ratio },
    targets: [
      { name: 'one key ÷ rateLimit of a queue', measured: ratio, bound: 0.5, kind: 'least' },
    ],
  };
}

/** Jobs per second. Adding them counts, because a producer's commit does some of the work of a wait list. */
async function measureHot(
  { add, count }: Stage,
  type: Order['type'],
  { hotJobs }: Sizes,
): Promise<number> {
  const begun = Date.now();
  await add(hotJobs, () => ({ type, uses: API }));
  await waitFor(
    'end of the jobs',
    async () => (await count('(select from leasehold.job_state limit 1) s')) === 0 || undefined,
  );
  return hotJobs / ((Date.now() - begun) / 1000);
}

function countClaims({ count }: Stage): Promise<number> {
  return count(`leasehold.job_events where type = 'claimed'`);
}

async function waitFor<Value>(
  what: string,
  find: () => Value | undefined | Promise<Value | undefined>,
): Promise<Value> {
  for (const until = Date.now() + TIMEOUT_MS; Date.now() < until; await sleep(50)) {
    const found = await find();
    if (found !== undefined) return found;
  }
  throw new Error(`No ${what} within ${TIMEOUT_MS / 1000} s.`);
}

function atMost(name: string, measured: number, bound: number, unit = ''): Target {
  return { name, measured, bound, unit, kind: 'most' };
}

function toTables(results: readonly Measured[]): Table[] {
  return [...Map.groupBy(results, ({ title }) => title)].map(([title, rows]) => ({
    title,
    columns: Object.keys(rows[0]?.cells ?? {}),
    rows: rows.map(({ cells }) => Object.values(cells)),
  }));
}
