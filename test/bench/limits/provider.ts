/** Somebody's API. Each key has a token bucket that holds one second of its rate, or a number of calls that may run at once. */
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import type { Call } from './app.ts';

/** By the name of a limit, or by "<name>:<key>" for a key with its own. */
export type Budgets = Readonly<
  Record<
    string,
    {
      readonly perSecond?: number;
      /** Only for the app. */
      readonly burst?: number;
      readonly concurrency?: number;
    }
  >
>;

export interface SeenCall extends Call {
  readonly at: number;
  readonly isAccepted: boolean;
}

/** With room for only one call, any jitter of the network would give a 429. */
const MIN_BUCKET = 2;

export async function startProvider(budgets: Budgets) {
  const calls: SeenCall[] = [];
  const accounts = new Map<string, { debt: number; at: number; running: number }>();
  const outage = { from: 0, until: 0, retryAt: 0 };

  /** Returns the seconds of Retry-After, or 0 after a call that was served. */
  const answer = async (call: Call): Promise<number> => {
    const at = Date.now();
    const charges = call.uses.map(({ name, key, cost = 1 }) => {
      const id = `${name}:${key}`;
      const { perSecond = 1e12, concurrency = Infinity } = budgets[id] ?? budgets[name] ?? {};
      const account = accounts.get(id) ?? { debt: 0, at, running: 0 };
      accounts.set(id, account);
      account.debt = Math.max(0, account.debt - (perSecond * (at - account.at)) / 1000);
      account.at = at;
      const fits =
        account.debt + cost <= Math.max(MIN_BUCKET, perSecond) && account.running < concurrency;
      return { account, cost, fits };
    });
    const isAccepted = at >= outage.until && charges.every(({ fits }) => fits);
    calls.push({ ...call, at, isAccepted });
    if (at < outage.until) {
      const seconds = Math.ceil((outage.until - at) / 1000);
      outage.retryAt = Math.max(outage.retryAt, at + seconds * 1000);
      return seconds;
    }
    if (!isAccepted) return 1;
    for (const { account, cost } of charges) {
      account.debt += cost;
      account.running += 1;
    }
    await sleep(call.ms ?? 20);
    for (const { account } of charges) account.running -= 1;
    return 0;
  };
  const server = await startLoopbackServer();
  server.serve((request, response) => {
    json(request)
      .then((call) => answer(call as Call))
      .then((seconds) =>
        response.writeHead(seconds > 0 ? 429 : 200, { 'retry-after': String(seconds) }).end(),
      )
      .catch(() => response.destroy());
  });
  return {
    url: server.url('/'),
    calls,
    /** Rejects all calls for this time, as if another app had used up the account. */
    rejectFor: (ms: number) =>
      void Object.assign(outage, { from: Date.now(), until: Date.now() + ms }),
    /** Until the latest time that a Retry-After has named. */
    getOutageMs: () => Math.max(0, outage.retryAt - outage.from),
    close: () => server.close(),
  };
}
