/**
 * What the acceptance suite and the burst benchmark need from a host. An emulator runs `app/shop.ts` on the packed package, and
 * enforces the limits that its host documents. It imports nothing from vitest, so that a benchmark can use it.
 */
import { readFileSync } from 'node:fs';
import { createApp, type App } from '../package/support/app.ts';
import type { Order, ShopSettings, TradeOrder } from '../acceptance/app/shop.ts';

export interface Host<D extends Deployment = Deployment> {
  readonly name: string;
  readonly promises: Promises;
  /** Installs and builds the shop. Settings come later, as variables, so one installation serves all tests. */
  install(): Promise<Installation<D>>;
}

/** What differs between hosts. The suite chooses its tests by this. */
export interface Promises {
  /**
   * `exact`: each wake-up comes on time. `coarse`: only those of the next few seconds do, because a function waits for them.
   * Later ones come with `fireTimer`.
   */
  readonly timer: 'exact' | 'coarse';
  /** An idle app asks its database nothing. False where a cron or a process polls. */
  readonly letsDatabaseSleep: boolean;
  /** The most that `timeLeftMs` may say in a job that declares no `timeout`. */
  readonly defaultTimeoutMs: number;
  /** A `timeout` that the host can give, and one that it must cap. A process caps none. */
  readonly longTimeout: { readonly given: `${number} s`; readonly capped?: `${number} s` };
  /** A job can kill its process, and the emulator then starts another. False on Cloudflare. */
  readonly hasProcesses: boolean;
}

export interface Installation<D extends Deployment = Deployment> {
  /** Resolves when the shop takes requests. Deployments share nothing, and several may run at once. */
  start(settings: Settings): Promise<D>;
  remove(): void;
}

export interface Settings extends ShopSettings {
  /** `postgres://…` of a migrated database, over TCP. The suite passes a proxy, so don't go around it. */
  readonly databaseUrl: string;
  readonly observerUrl: string;
  /** More variables of the app. */
  readonly variables?: Readonly<Record<string, string>>;
  /** Deploys the app as if its owner had forgotten the timer: its binding, its role or its queue. */
  readonly withoutTimer?: boolean;
  /** A `MeteredDeployment` delays each call to its database, a durable object, a queue or an API of AWS by this. Default: 0. */
  readonly roundTripMs?: number;
}

export interface Deployment {
  /** `http://127.0.0.1:port`. The dashboard and the API are under `/leasehold`. All other paths go to `shop.handle`. */
  readonly url: string;
  /** The service has its API at `url`, and its dashboard under `/dashboard`. */
  readonly isService?: boolean;
  /** Where the jobs run, if `url` only adds them. */
  readonly workerUrl?: string;
  /** Runs the host's scheduled trigger once, and resolves when that has responded. In Node it does nothing. */
  fireCron(): Promise<void>;
  /** A coarse timer delivers its earliest wake-up now. Where the cron is the only timer, this fires the cron. */
  fireTimer(): Promise<void>;
  /** When the host's timer will wake the app, in milliseconds since 1970. Empty where the app can't set a timer. */
  wakeUps(): Promise<number[]>;
  /** The host forgets all wake-ups that were asked of it. */
  loseWakeUps(): Promise<void>;
  /** Ends all running code without notice. Stored wake-ups survive. Resolves when `url` takes requests again. */
  kill(): Promise<void>;
  /** Like `kill`, but a new deploy takes over. Only set where a new process keeps its deploy's id. */
  redeploy?(): Promise<void>;
  /** Each limit of the host that the app has run into, in words. The suite expects none. */
  violations(): Promise<string[]>;
  /** All that the app has logged. */
  output(): string;
  /** Ends everything that `start` has started. */
  stop(): Promise<void>;
}

/** What hosts bill. `DatabaseProxy` counts the statements. */
export const NO_USAGE = {
  /** Of functions, with the requests from outside. On Cloudflare, also the Worker's calls of itself. */
  invocations: 0,
  /** Calls and alarms of durable objects. */
  objectRequests: 0,
  /** Keys and alarms that durable objects set or delete. */
  storageWrites: 0,
  /** Sent to Vercel Queues, also those that it drops as repeats. */
  messages: 0,
  schedulerCalls: 0,
};
export type Usage = typeof NO_USAGE;

/** A deployment whose emulator can lose what the app asks it to start. */
export interface LossyDeployment extends Deployment {
  /** The host accepts the next launch of the relay, and never runs it. */
  loseRelayLaunch(): Promise<void>;
}

export interface MeteredDeployment extends Deployment {
  /** The counts since the start. On Cloudflare, `kill` resets them. */
  usage(): Promise<Usage>;
}

/** Returns the function that tells what the deployment has used since this call. */
export async function startMeter(host: MeteredDeployment): Promise<() => Promise<Usage>> {
  const before = await host.usage();
  return async () => {
    const used = await host.usage();
    for (const name of Object.keys(used) as (keyof Usage)[]) used[name] -= before[name];
    return used;
  };
}

/** Signs tokens for the API, and lets one process wake another. */
export const AUTH_SECRET = 'only-for-the-acceptance-suite-0123456789abcdef';

/** What `app/shop.ts` needs beside Leasehold. */
export const SHOP_PACKAGES = ['@nats-io/jetstream@3.4.0', '@nats-io/nats-core@3.4.0'];

/** Stands in for `app/shop.ts`, so it exports a `createShop` too. */
export interface OtherApp {
  readonly code: string;
  readonly packages: readonly string[];
}

/** Installs the packed package beside `shop.ts` and the host's own files. */
export function installShop(
  files: Readonly<Record<string, string>>,
  packages: readonly string[] = [],
  other?: OtherApp,
): Promise<App> {
  const shop = other?.code ?? readShop();
  const all = [...packages, ...(other?.packages ?? SHOP_PACKAGES)];
  return createApp({ 'shop.ts': shop, ...files }, all);
}

/** The source of the shop. */
export function readShop(): string {
  return readFileSync(new URL('../acceptance/app/shop.ts', import.meta.url), 'utf8');
}

/** The variables that every host gives to the shop. */
export function shopVariables(settings: Settings): Record<string, string> {
  const {
    databaseUrl,
    observerUrl,
    variables,
    withoutTimer: _,
    roundTripMs: __,
    ...shop
  } = settings;
  return {
    DATABASE_URL: databaseUrl,
    OBSERVER_URL: observerUrl,
    SHOP_SETTINGS: JSON.stringify(shop),
    LEASEHOLD_AUTH_SECRET: AUTH_SECRET,
    // The real address is known only after the start.
    LEASEHOLD_URL: 'https://shop.test/leasehold',
    ...variables,
  };
}

/** Adds up to 1,000 jobs in one request and one commit, and returns their ids. */
export async function addJobs(
  { url }: Pick<Deployment, 'url'>,
  orders: readonly (Order | TradeOrder)[],
  headers: Readonly<Record<string, string>> = {},
): Promise<string[]> {
  const body = JSON.stringify(orders);
  const response = await fetch(`${url}/jobs`, { method: 'POST', body, headers });
  if (!response.ok) throw new Error(`The shop said ${response.status}: ${await response.text()}`);
  return (await response.json()) as string[];
}
