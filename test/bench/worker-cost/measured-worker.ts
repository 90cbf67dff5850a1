import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';

import { localToken } from '../../../infra/dev/secrets.ts';
import { migrate } from '../../../infra/migrate.ts';
import { WAKE_BATCH_MS } from '../../../shared/lib/limits.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import type { WorkerBuild } from '../../support/build-worker.ts';
import { createHttpSql } from '../../support/http-sql.ts';
import { startWorker } from '../../support/start-worker.ts';
import type { BenchServer } from '../support/bench-database.ts';

/** Time after which a job counts as lost, so that the benchmark does not hang. */
const LOST_MS = 10_000;

export interface MeasuredCall {
  readonly path: string;
  readonly body?: object;
  /** The answer has the id of a job. The next request waits for its end, so that each job needs its own poke. */
  readonly runsJob?: true;
}

/** What one request has cost. */
export interface Cost {
  readonly ms: number;
  readonly statements: number;
}

export interface MeasuredWorker {
  /** Sends the requests one after another. */
  measure(call: MeasuredCall, requests: number): Promise<Cost>;
  close(): Promise<void>;
}

/** Starts a Worker in its own workerd process, with its own database. */
export async function openMeasuredWorker(
  server: BenchServer,
  name: string,
  build: WorkerBuild,
): Promise<MeasuredWorker> {
  const database = await server.database(`worker_cost_${name}`);
  await migrate({ connectionString: database.url, log: () => undefined });
  const http = await createHttpSql({ sqlUrl: database.url });
  const secret = randomBytes(32).toString('base64url');
  const token = await localToken(secret, { subject: 'bench', scopes: SCOPES, days: 1 });
  const env = { DATABASE_URL: http.connectionString, LEASEHOLD_AUTH_SECRET: secret };
  const worker = await startWorker({ build, env, log: () => undefined });

  const waitForEnd = async ({ id }: { readonly id: string }): Promise<void> => {
    const lostAt = performance.now() + LOST_MS;
    const isLive = 'select from leasehold.job_state where job_id = $1';
    do {
      if (performance.now() > lostAt) throw new Error(`Job ${id} has not ended.`);
      await pause(2);
    } while ((await database.pool.query(isLive, [id])).rowCount !== 0);
  };
  const send = async ({ path, body, runsJob }: MeasuredCall): Promise<void> => {
    const response = await fetch(`${worker.url}${path}`, {
      method: 'POST',
      headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
      body: body === undefined ? null : JSON.stringify(body),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`${response.status}: ${text}`);
    if (runsJob) await waitForEnd(JSON.parse(text) as { id: string });
  };

  return {
    measure: async (call, requests) => {
      const before = { ms: processorMs(worker.pid), statements: http.endpoint.requests };
      for (let sent = 0; sent < requests; sent += 1) await send(call);
      await pause(WAKE_BATCH_MS); // The last wake-ups count too.
      return {
        ms: (processorMs(worker.pid) - before.ms) / requests,
        statements: (http.endpoint.requests - before.statements) / requests,
      };
    },
    close: async () => {
      await worker.stop();
      await http.close();
      await database.drop();
    },
  };
}

/** How long all threads of a process have run so far, as Linux counts it. Waiting for a free core does not count. */
function processorMs(pid: number): number {
  return readdirSync(`/proc/${pid}/task`)
    .map((thread) => readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'))
    .reduce((sum, line) => sum + Number.parseInt(line, 10) / 1e6, 0);
}
