/** One scenario's surroundings: a fresh database, the provider, and the app on one host. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { migrate } from '../../../infra/migrate.ts';
import { deployWorker } from '../../hosts/support/cloudflare/host.ts';
import { buildWorker, type WorkerBuild } from '../../support/build-worker.ts';
import type { BenchDatabase, BenchServer } from '../support/bench-database.ts';
import type { AppSettings, Order } from './app.ts';
import { startProvider, type Budgets } from './provider.ts';

const PROCESSES = 3;
const WORKER = 'test/hosts/cloudflare/workers/limited-app.ts';

interface RunningApp {
  readonly url: string;
  /** Fires the cron on workerd. Node polls by itself. */
  tick(): Promise<unknown>;
  /** `NaN` in Node. */
  usage(): Promise<{ invocations: number; objectRequests: number }>;
  stop(): Promise<unknown>;
}

export interface Stage {
  readonly app: RunningApp;
  readonly database: BenchDatabase;
  readonly provider: Awaited<ReturnType<typeof startProvider>>;
  readonly add: (length: number, order: (index: number) => Order) => Promise<void>;
  /** Counts the rows of a `from` clause. */
  readonly count: (from: string) => Promise<number>;
}

export async function openStages(server: BenchServer) {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-limits-'));
  const template = await server.database('limits_template');
  await migrate({ connectionString: template.url });
  let build: WorkerBuild | undefined;

  async function run<Result>(
    host: string,
    budgets: Budgets,
    measure: (stage: Stage) => Promise<Result>,
    slots = 10,
  ): Promise<Result> {
    const database = await server.database('limits', template);
    const provider = await startProvider(budgets);
    let app: RunningApp | undefined;
    try {
      const variables = {
        SLOTS: String(slots),
        APP_SETTINGS: JSON.stringify(toSettings(budgets, provider.url)),
      };
      app =
        host === 'node'
          ? await startProcesses(database.url, variables)
          : await startWorkerd(
              (build ??= await buildWorker(folder, WORKER)),
              database.url,
              variables,
              folder,
            );
      const { url } = app;
      await app.tick();
      for (const [id, values] of Object.entries(budgets))
        if (id.includes(':')) await post(`${url}/values`, [...id.split(':'), values]);
      return await measure({
        app,
        database,
        provider,
        add: async (length, order) => {
          const orders = Array.from({ length }, (_, index) => order(index));
          while (orders.length > 0) await post(url, orders.splice(0, 1000));
        },
        count: async (from) =>
          Number(
            (await database.pool.query<{ count: string }>(`select count(*) from ${from}`)).rows[0]
              ?.count,
          ),
      });
    } finally {
      await app?.stop();
      await provider.close();
      await database.drop();
    }
  }
  const close = async (): Promise<void> => {
    await template.drop();
    rmSync(folder, { recursive: true, force: true });
  };
  return { run, close };
}

function toSettings(budgets: Budgets, providerUrl: string): AppSettings {
  const limits = Object.entries(budgets)
    .filter(([id]) => !id.includes(':'))
    .map(([name, { perSecond, burst, ...rest }]) => ({
      name,
      ...rest,
      ...(perSecond !== undefined && {
        rate: {
          units: perSecond * 60,
          per: '1 min' as const,
          ...(burst !== undefined && { burst }),
        },
      }),
    }));
  return { limits, providerUrl };
}

async function startProcesses(
  databaseUrl: string,
  variables: Record<string, string>,
): Promise<RunningApp> {
  const children = Array.from({ length: PROCESSES }, () =>
    fork(new URL('process.ts', import.meta.url), {
      env: { ...process.env, ...variables, DATABASE_URL: databaseUrl },
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    }),
  );
  const exits = children.map((child) => once(child, 'exit'));
  const stop = () => {
    for (const child of children) child.kill('SIGKILL');
    return Promise.all(exits);
  };
  const urls = await Promise.race([
    Promise.all(children.map(async (child) => String((await once(child, 'message'))[0]))),
    Promise.race(exits).then(() => []),
  ]);
  if (urls[0] === undefined) {
    await stop();
    throw new Error('A process of the app did not start.');
  }
  return {
    url: urls[0],
    tick: () => Promise.resolve(),
    usage: () => Promise.resolve({ invocations: Number.NaN, objectRequests: Number.NaN }),
    stop,
  };
}

async function startWorkerd(
  build: WorkerBuild,
  databaseUrl: string,
  variables: Record<string, string>,
  folder: string,
): Promise<RunningApp> {
  const worker = await deployWorker(
    build,
    { databaseUrl, observerUrl: '', variables: { ...variables, PLAN: 'paid' } },
    mkdtempSync(join(folder, 'storage-')),
  );
  return {
    url: worker.url,
    tick: () => worker.fireCron(),
    usage: () => worker.usage(),
    stop: () => worker.stop(),
  };
}

async function post(url: string, body: unknown): Promise<void> {
  const response = await fetch(url, { method: 'POST', body: JSON.stringify(body) });
  const text = await response.text();
  if (!response.ok) throw new Error(`The app responded with ${response.status}: ${text}`);
}
