/**
 * A small shop, written as people write apps. It knows no host. A host adds only its entry file:
 *
 *   const shop = createShop(process.env);
 *   const jobs = leasehold(shop.options);
 *   const response = await shop.handle(request, jobs);
 *
 * Each piece of work is one request to `OBSERVER_URL`, which stands for the services that a shop calls. The work lasts until
 * that response ends. Without `OBSERVER_URL`, it just takes `ms`.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { Escalate, defineEvent, defineJob, unchecked } from 'leasehold';
import type { Alert, Duration, Enqueue, Enqueued, EnqueueOptions } from 'leasehold';
import type { HandlerJob, Job, JobContext, Jobs as App, Schedules } from 'leasehold';
import { nats } from 'leasehold/nats';
import { relay } from 'leasehold/relay';
import type { Pool } from 'pg';

/** The variable `SHOP_SETTINGS`, as JSON. */
export interface ShopSettings {
  readonly maxConcurrency?: number;
  readonly jobsPerInvocation?: number;
  /** Whether the observer hears of alerts, as `<status>/<kind>`. */
  readonly alerts?: boolean;
  /** The `lease` of all jobs. */
  readonly lease?: Duration;
  /** The `timeout` of `video.export`. Without it, that job declares none. */
  readonly longTimeout?: Duration;
  /** When `report.yearly` runs. Default: once a year, so that the shop is idle. */
  readonly cron?: string;
  /** Adds the jobs of the shop's daily trade, which the dashboard's tests use. Release 2 has a new bug in its receipts. */
  readonly release?: 1 | 2;
  /** Adds the `card.*` jobs, which return results. */
  readonly cards?: boolean;
  /** More options of `leasehold()`, such as `wakeUrl` or `version`. */
  readonly options?: Readonly<Record<string, unknown>>;
}

/** The payload of every job. */
export interface Work {
  /** How the observer knows this job. */
  readonly name: string;
  /** How long the work takes. Without it: until the observer releases it. */
  readonly ms?: number;
  /** So many attempts end with an ordinary error, after the work. */
  readonly failures?: number;
  /** Kills the process after the work. */
  readonly crash?: boolean;
  /** Goes on when `signal` fires. */
  readonly ignoreSignal?: boolean;
  /** `order.fulfil`: its children. `page.crawl`: its parallel requests. `list.import`: the jobs that follow it. `chat.answer`: its dots, 50 per second. */
  readonly count?: number;
  /** `order.fulfil`: the pause after its first step. */
  readonly sleep?: Duration;
  /** `order.fulfil`: so many more steps come before its last one. */
  readonly parcels?: number;
  /** `order.fulfil`: the requests of each such step. Default: 1. */
  readonly requests?: number;
}

/** What the observer is told when a piece of work starts. */
export interface Visit {
  readonly name: string;
  readonly ms?: number | undefined;
  /** The response's headers wait too. On Cloudflare, such a request takes one of the six connections. */
  readonly slowHeaders?: boolean;
  /** The size of the batch, in `search.index`. */
  readonly batch?: number;
  readonly attempt: number;
  readonly idempotencyKey: string;
  readonly timeLeftMs: number;
  /** The tenant of a request, if the handler can see one. */
  readonly tenant?: string | undefined;
  /** Differs between processes, or isolates. */
  readonly process: string;
}

export type JobType =
  | 'email.send'
  | 'email.digest'
  | 'image.resize'
  | 'partner.call'
  | 'video.export'
  | 'order.fulfil'
  | 'order.pay'
  | 'trip.book'
  | 'offer.send'
  | 'contract.close'
  | 'page.crawl'
  | 'list.import'
  | 'search.index'
  | 'chat.answer'
  | 'card.charge'
  | 'card.renew'
  | 'card.book'
  | 'card.settle';

/** `POST /jobs` takes a list of up to 1,000 of these, and responds with their ids. The header `x-tenant` names the tenant. With `x-wait`, the response waits for their results. With `x-watch`, it has their watch tokens. */
export interface Order extends Work {
  readonly type: JobType;
  readonly options?: Omit<EnqueueOptions, 'at'>;
  /** Adds a single job in a transaction, whose statements this URL runs. */
  readonly txUrl?: string;
}

/** The payload of the daily trade. */
export interface Sale {
  readonly customer_id: string;
  readonly order_id: string;
  readonly email: string;
  readonly cents: number;
  readonly locale: string;
  /** The gateway's key for `us` is revoked, and the CRM for `us` is down. */
  readonly region: 'eu' | 'us';
  /** The card 0002 is declined. Guests have none, which the handler forgets. */
  readonly card?: { readonly last4: string } | undefined;
}

/** With a `release`, `POST /jobs` also takes these. */
export interface TradeOrder extends Sale, Pick<Order, 'options'> {
  readonly type:
    | 'payment.charge'
    | 'email.receipt'
    | 'crm.sync'
    | 'crm.merge'
    | 'sms.send'
    | 'report.export'
    | 'order.return';
}

/** `POST /events` takes a list of up to 1,000 of these, and publishes them in one commit. */
export interface OrderChange {
  /** The id of the aggregate. */
  readonly order: string;
  /** Publishes a single event in a transaction, whose statements this URL runs. */
  readonly txUrl?: string;
}

const orderChanged = defineEvent({
  type: 'order.changed',
  schema: unchecked<OrderChange>(),
  outbox: { aggregateType: 'order', aggregateId: ({ order }) => order },
});

/** With `EVENTS_URL` and `EVENTS_KEY`, the shop sends its events to that URL. With `NATS_URL`, it sends them to JetStream. */
type Variable = 'SHOP_SETTINGS' | 'OUTLET_DATABASE_URL' | 'EVENTS_URL' | 'EVENTS_KEY' | 'NATS_URL';

interface Jobs extends Pick<App, 'publish'> {
  readonly enqueue: Enqueue;
  result(job: Enqueued): Promise<unknown>;
  watchToken(job: Enqueued): Promise<unknown>;
  readonly schedules: Schedules;
}

const tenants = new AsyncLocalStorage<string | undefined>();

const OUTLET = {
  name: 'outlet',
  schema: 'outlet',
  path: '/leasehold/outlet',
  database: (env: Record<string, string | undefined>) => env['OUTLET_DATABASE_URL'],
} as const;

/** @param pool the shop's own pool, for the jobs that write to its table `ledger` */
export function createShop(env: Partial<Record<Variable, string | undefined>>, pool?: Pool) {
  const settings = JSON.parse(env.SHOP_SETTINGS ?? '{}') as ShopSettings;
  const { maxConcurrency, jobsPerInvocation, release } = settings;
  const all = [
    ...defineJobs(settings),
    ...(release ? defineTradeJobs(release) : []),
    ...(settings.cards ? defineCardJobs(pool) : []),
  ];
  const { EVENTS_URL, EVENTS_KEY, NATS_URL } = env;
  let outlet: Jobs | undefined;
  return {
    /** With `OUTLET_DATABASE_URL`, creates a second app. It gets the requests with the header `x-app: outlet`. */
    openOutlet: <App extends Jobs>(create: (options: typeof OUTLET & { jobs: Job[] }) => App) =>
      env.OUTLET_DATABASE_URL ? (outlet = create({ ...OUTLET, jobs: all })) : undefined,
    /** For `leasehold()`. */
    options: {
      name: 'shop',
      jobs: all,
      use: [
        ...(EVENTS_URL ? [relay({ url: EVENTS_URL, secrets: [EVENTS_KEY], allowHttp: true })] : []),
        ...(NATS_URL ? [nats({ url: NATS_URL, allowHttp: true })] : []),
      ],
      queues: {
        email: { backoff: { initial: '500 ms', max: '500 ms' } },
        'chat.answer': { backoff: { initial: '500 ms', max: '500 ms' } },
        'order.pay': QUICK_RETRIES,
        'partner.call': { rateLimit: { units: 2, per: '1 s' } },
        ...(release && TRADE_QUEUES),
      } as const,
      ...(maxConcurrency === undefined ? {} : { maxConcurrency }),
      ...(jobsPerInvocation === undefined ? {} : { jobsPerInvocation }),
      ...(settings.alerts && {
        onAlert: ({ status, kind }: Alert, ctx: Parameters<typeof work>[2]) =>
          work({ name: `${status}/${kind}`, ms: 0 }, 1, ctx),
      }),
      ...settings.options,
    },
    /** Serves `POST /jobs` and `POST /events`. Any other request gets a greeting, and does not touch Leasehold. */
    handle: async (request: Request, main: Jobs): Promise<Response> => {
      const jobs = (request.headers.get('x-app') === 'outlet' && outlet) || main;
      if (request.method !== 'POST') return new Response('Welcome to the shop.');
      if (request.headers.has('x-schedule')) {
        const job = all.find(({ type }) => type === 'email.digest') as Job<string, Work>;
        await jobs.schedules.upsert('digest', job, {
          cron: '@yearly',
          payload: { name: 'digest' },
        });
        return Response.json((await jobs.schedules.list()).schedules.map(({ name }) => name));
      }
      try {
        if (new URL(request.url).pathname.endsWith('/events'))
          return Response.json(await publishChanges((await request.json()) as OrderChange[], jobs));
        const orders = (await request.json()) as Order[];
        const tenant = request.headers.get('x-tenant') ?? undefined;
        const added = await tenants.run(tenant, () => addJobs(orders, all, jobs));
        if (request.headers.has('x-wait')) for (const job of added) await jobs.result(job);
        if (request.headers.has('x-watch'))
          return Response.json(await Promise.all(added.map((job) => jobs.watchToken(job))));
        return Response.json(added.map(({ id }) => id));
      } catch (error) {
        return new Response(String(error), { status: 500 });
      }
    },
  };
}

function defineJobs({ lease, longTimeout, cron = '0 3 1 1 *' }: ShopSettings): Job[] {
  const common = { schema: unchecked<Work>(), ...(lease && { lease }) };
  const run = ({ payload, attempt }: HandlerJob<Work>, ctx: JobContext) =>
    work(payload, attempt, ctx);
  const resize = defineJob({ ...common, type: 'image.resize', run });
  const importList: Job<string, Work> = defineJob({
    ...common,
    type: 'list.import',
    run: async ({ payload, attempt }, ctx) => {
      const { name, count = 0 } = payload;
      await work({ ...payload, name: `${name}/${count}` }, attempt, ctx);
      if (count > 0) await ctx.enqueue(importList, { ...payload, count: count - 1 });
    },
  });
  const makeReport = defineJob({
    ...common,
    type: 'report.make',
    run: ({ payload }) => ({ title: payload.name }),
  });
  const unbook = defineJob({
    ...common,
    type: 'trip.unbook',
    find: (): string | undefined => undefined,
    run: ({ undoes, attempt }, ctx) => work({ name: `unbook/${undoes.result}` }, attempt, ctx),
  });
  return [
    unbook,
    defineJob({
      ...common,
      type: 'trip.book',
      run: async ({ payload, attempt }, ctx) => {
        for (const part of ['flight', 'hotel']) {
          const book = () => work({ name: `book/${part}`, ms: 0 }, attempt, ctx).then(() => part);
          await ctx.step(part, book, { undo: unbook.job(payload) });
        }
        await ctx.sleep('until departure', '3 days');
      },
    }),
    resize,
    makeReport,
    defineJob({
      ...common,
      type: 'contract.close',
      run: async ({ payload }, ctx) => {
        const visit = (
          name: string,
          { signal, attempt }: { signal: AbortSignal; attempt: number },
        ) =>
          work({ name }, attempt, {
            env: ctx.env,
            idempotencyKey: ctx.idempotencyKey,
            timeLeftMs: () => ctx.timeLeftMs(),
            signal,
          });
        if (payload.name === 'ask')
          return await Promise.all([
            ctx.askPerson('legal', 'Fine?'),
            ctx.askPerson('finance', 'Fine?'),
          ]);
        if (payload.name === 'race')
          return await Promise.race([
            ctx.waitFor('paid'),
            ctx.step('poll the bank', (step) => visit('poll', step)),
          ]);
        await Promise.all(
          ['ada', 'bob'].map(async (user) => {
            await ctx.step(`mail ${user}`, (step) => visit(`${user}/mail`, step), {
              timeout: '2 s',
              maxAttempts: 3,
              backoff: '100 ms',
            });
            await ctx.sleep(`pause ${user}`, '200 ms');
            await ctx.step(`remind ${user}`, (step) => visit(`${user}/remind`, step));
          }),
        );
        return await ctx.call('report', makeReport, { name: 'May' });
      },
    }),
    importList,
    defineJob({ ...common, type: 'email.send', queue: 'email', run }),
    defineJob({
      ...common,
      type: 'email.digest',
      queue: 'email',
      run,
      onDead: ({ payload }, _error, ctx) => work({ name: `dead/${payload.name}`, ms: 0 }, 1, ctx),
    }),
    defineJob({ ...common, type: 'partner.call', run }),
    defineJob({
      ...common,
      type: 'video.export',
      ...(longTimeout && { timeout: longTimeout }),
      run,
    }),
    defineJob({
      type: 'report.yearly',
      cron,
      run: ({ attempt }, ctx) => work({ name: 'report', ms: 0 }, attempt, ctx),
    }),
    defineJob({
      ...common,
      type: 'order.fulfil',
      run: async ({ payload: { count = 0, parcels = 0, sleep, ...payload }, attempt }, ctx) => {
        const part = (name: string | number) => ({ ...payload, name: `${payload.name}/${name}` });
        await ctx.step('charge', () => work(part('charge'), attempt, ctx));
        if (sleep !== undefined) await ctx.sleep('cool off', sleep);
        if (count > 0) {
          const images = Array.from({ length: count }, (_, at) => resize.job(part(`image/${at}`)));
          await ctx.spawn('images', images);
          await ctx.join('images');
        }
        for (let at = 0; at < parcels; at++)
          await ctx.step(`pack ${at}`, async () => {
            for (let left = payload.requests ?? 1; left > 0; left--)
              await work(part(`pack/${at}`), attempt, ctx);
          });
        await ctx.step('ship', () => work(part('ship'), attempt, ctx));
      },
    }),
    defineJob({
      ...common,
      type: 'order.pay',
      maxAttempts: 3,
      run: async ({ payload: { name }, attempt }, ctx) => {
        const call = (part: string) => work({ name: `${name}/${part}`, ms: 0 }, attempt, ctx);
        await ctx.step('charge', () => call('charge'));
        try {
          await ctx.step('ship', async () => {
            await call('ship');
            throw new Error('The carrier is down.');
          });
        } catch (error) {
          await ctx.step('refund', () => call('refund'));
          throw error;
        }
      },
    }),
    defineJob({
      ...common,
      type: 'offer.send',
      run: async ({ payload: { name, ms = 0 }, attempt }, ctx) => {
        const sendOffer = async (): Promise<void> => {
          // The guide says that this belongs in a step. People forget that. It is a timer,
          // because on a busy machine, a call of the observer can outlast the grace period.
          await new Promise((resolve) => setTimeout(resolve, ms));
          await ctx.step('mail', () => work({ name: `mail/${name}`, ms: 0 }, attempt, ctx));
        };
        await Promise.all([ctx.waitFor('accepted'), sendOffer()]);
      },
    }),
    defineJob({
      ...common,
      type: 'chat.answer',
      run: async ({ payload, attempt }, ctx) => {
        ctx.log.info('Answering');
        await ctx.step('ask', async () => {
          ctx.stream('May I? ');
          const link = await ctx.signalUrl('reply');
          ctx.stream(link, 'links');
          return link;
        });
        const reply = await ctx.waitFor('reply');
        await ctx.step('answer', async () => {
          ctx.progress(0.5);
          ctx.stream(`Attempt ${attempt} `);
          for (let dots = payload.count ?? 0; dots > 0; dots -= 1) {
            ctx.stream('.');
            await new Promise((resolve) => setTimeout(resolve, 20));
          }
          await work(payload, attempt, ctx);
          ctx.stream(`says ${String(reply?.payload)}.`);
        });
      },
    }),
    defineJob({
      ...common,
      type: 'page.crawl',
      run: async ({ payload: { count = 1, ...payload }, attempt }, ctx) => {
        const fetchPage = (_: unknown, at: number) =>
          work({ ...payload, name: `${payload.name}/${at}` }, attempt, ctx, { slowHeaders: true });
        await Promise.all(Array.from({ length: count }, fetchPage));
      },
    }),
    defineJob({
      ...common,
      type: 'search.index',
      batchSize: 10,
      runBatch: async (batch) => {
        const [first] = batch;
        if (first !== undefined)
          await work(first.payload, first.attempt, first.context, { batch: batch.length });
      },
    }),
  ];
}

/** Each job charges a card, and returns its own name as the receipt. They differ in how they save it. */
function defineCardJobs(pool: Pool | undefined): Job[] {
  const schema = unchecked<Work>();
  const charge = ({ payload, attempt }: HandlerJob<Work>, ctx: JobContext) =>
    work(payload, attempt, ctx).then(() => payload.name);
  const book = (receipt: string) => (tx: Pick<Pool, 'query'>) =>
    tx.query('insert into public.ledger values ($1)', [receipt]).then(() => receipt);
  const jobs = [
    defineJob({ schema, type: 'card.charge', run: charge }),
    defineJob({
      schema,
      type: 'card.renew',
      run: (job, ctx) => ctx.step('charge', () => charge(job, ctx)),
    }),
  ];
  if (pool === undefined) return jobs;
  return [
    ...jobs,
    defineJob({
      schema,
      type: 'card.book',
      run: async (job, ctx) => await ctx.transaction('book', pool, book(await charge(job, ctx))),
    }),
    defineJob({
      schema,
      type: 'card.settle',
      run: async (job, ctx) => await ctx.finish(pool, book(await charge(job, ctx))),
    }),
  ];
}

async function work(
  { name, ms, failures = 0, crash, ignoreSignal }: Work,
  attempt: number,
  ctx: Pick<JobContext, 'env' | 'idempotencyKey' | 'signal' | 'timeLeftMs'>,
  more: Pick<Visit, 'slowHeaders' | 'batch'> = {},
): Promise<void> {
  const { idempotencyKey } = ctx;
  const url = (ctx.env as { readonly OBSERVER_URL?: string }).OBSERVER_URL;
  if (!url) {
    await new Promise((resolve) => setTimeout(resolve, ms));
  } else {
    const seen = { timeLeftMs: ctx.timeLeftMs(), tenant: tenants.getStore(), process: processId() };
    const visit: Visit = { name, ms, attempt, idempotencyKey, ...seen, ...more };
    const signal = ignoreSignal === true ? null : ctx.signal;
    const response = await fetch(url, { method: 'POST', body: JSON.stringify(visit), signal });
    await response.text();
  }
  if (crash === true) process.kill(process.pid, 'SIGKILL');
  if (attempt <= failures) throw new Error('The mail server is busy.');
}

/** Global, because Next.js loads this module once for each route. */
function processId(): string {
  return ((globalThis as { shopProcess?: string }).shopProcess ??= crypto.randomUUID());
}

const QUICK_RETRIES = { backoff: { initial: '100 ms', max: '100 ms' } } as const;
const TRADE_QUEUES = {
  'payment.charge': QUICK_RETRIES,
  'crm.sync': QUICK_RETRIES,
  'order.return': QUICK_RETRIES,
  'sms.send': { rateLimit: { units: 2, per: '1 h' } },
} as const;

/** No error here has a code or a class of Leasehold. They are what SDKs throw, and what bugs cause. */
function defineTradeJobs(release: 1 | 2): Job[] {
  const common = { schema: unchecked<Sale>(), maxAttempts: 3 };
  const receipt = defineJob({
    ...common,
    type: 'email.receipt',
    queue: 'email',
    run: async ({ payload: { email, cents, locale }, attempt }) => {
      const total = release === 1 ? formatEuros(cents) : (cents / 100).toLocaleString(locale);
      await callService(40);
      if (attempt === 1 && email.endsWith('.net')) throw new Error('The mail server is busy.');
      return { total };
    },
  });
  return [
    receipt,
    defineJob({ ...common, type: 'payment.charge', run: ({ payload }) => chargeCard(payload) }),
    defineJob({ ...common, type: 'sms.send', run: () => callService(30) }),
    defineJob({ ...common, type: 'report.export', run: () => callService(300) }),
    defineJob({ type: 'invoice.create', cron: '0 3 * * *', run: () => callService(200) }),
    defineJob({
      ...common,
      type: 'crm.sync',
      run: async ({ payload }) => {
        // Nothing listens on this port.
        if (payload.region === 'us') await fetch('http://127.0.0.1:2/contacts');
        await callService(60);
      },
    }),
    defineJob({
      ...common,
      type: 'crm.merge',
      run: () => Promise.reject(new Escalate('Are these two the same customer?')),
    }),
    defineJob({
      ...common,
      type: 'order.return',
      run: async ({ payload, attempt }, ctx) => {
        await ctx.step('find-order', () => callService(50, { paid: formatEuros(payload.cents) }));
        await ctx.step('print-label', async () => {
          await callService(120);
          if (attempt === 1) throw new Error('The carrier closed the connection.');
          return { parcel: 'JD0146' };
        });
        await ctx.waitFor('warehouse', { signals: ['received'], timeout: '14 days' });
        await ctx.spawn('notify', [receipt.job(payload), receipt.job(payload)]);
        await ctx.join('notify');
        await ctx.askPerson('approve', 'Only 2 of 3 chairs came back. How much may I refund?', {
          choices: ['Refund 856 €', 'Refund 1,280 €', 'No refund'],
          timeout: '3 days',
        });
        await ctx.step('refund', () => callService(80));
      },
    }),
  ];
}

async function chargeCard({ card, cents, email, region }: Sale): Promise<object> {
  const last4 = (card as NonNullable<typeof card>).last4;
  const request = `req_${crypto.randomUUID().slice(-12)}`;
  await callService(80);
  if (region === 'us') throw new Error(`Gateway answered 401 to ${request}: invalid API key`);
  if (last4 === '0002') throw new Error(`Card of ${email} was declined for ${formatEuros(cents)}`);
  return { request };
}

/** Takes about so long. */
function callService<Result = undefined>(ms: number, result?: Result): Promise<Result | undefined> {
  return new Promise((resolve) => setTimeout(() => resolve(result), ms * (0.5 + Math.random())));
}

function formatEuros(cents: number): string {
  return `${(cents / 100).toFixed(2)} EUR`;
}

async function addJobs(orders: Order[], all: Job[], jobs: Jobs): Promise<Enqueued[]> {
  const wanted = orders.map(({ type, options, ...payload }) => {
    const job = all.find((one) => one.type === type) as Job<string, Work> | undefined;
    if (job === undefined) throw new Error(`The shop has no job "${type}".`);
    return { job, payload, options };
  });
  const [only] = wanted;
  if (only !== undefined && wanted.length === 1) {
    const tx = toTransaction(only.payload.txUrl);
    return [await jobs.enqueue(only.job, only.payload, { ...only.options, tx })];
  }
  return await jobs.enqueue(wanted.map(({ job, payload, options }) => job.job(payload, options)));
}

async function publishChanges(changes: OrderChange[], jobs: Jobs): Promise<unknown> {
  const [only] = changes;
  if (only !== undefined && changes.length === 1)
    return await jobs.publish(orderChanged, only, { tx: toTransaction(only.txUrl) });
  return await jobs.publish(changes.map((change) => orderChanged.event(change)));
}

function toTransaction(txUrl: string | undefined) {
  if (!txUrl) return null;
  return async (text: string, values: unknown[]) =>
    (await fetch(txUrl, { method: 'POST', body: JSON.stringify({ text, values }) })).json();
}
