/** One isolate serves many requests. A request must never affect another one, even if it fails. */
import { afterEach, expect, test } from 'vitest';
import { createDeployment, type DeployedWorker, type Deployment } from '../support/deployment.ts';

const REQUESTS = 50;
const HELD_MS = 60_000;
const JOB = {
  queue: 'reports',
  type: 'report.csv',
  payload: { rows: [{ city: 'Oslo', visits: 7 }] },
};

let deployment: Deployment;
let worker: DeployedWorker;

afterEach(() => deployment.close());

/** With the wake clock, requests of one isolate share plain times, and no promises that another request waits for. */
test.each([
  ['with the wake clock', { LEASEHOLD_TIMED_WAKES: 'on' }],
  ['with the cron alone', { LEASEHOLD_TIMED_WAKES: 'off' }],
])(
  '%s: the client cancels the first request halfway, and all others succeed',
  async (_form, env) => {
    deployment = await createDeployment();
    worker = await deployment.start(env);
    const held = deployment.endpoint.faults.next({ kind: 'delay', ms: HELD_MS });
    const client = new AbortController();
    const cancelled = post({ signal: client.signal });
    await held.fired;
    client.abort();
    await expect(cancelled).rejects.toThrow('aborted');

    const oneByOne: number[] = [];
    for (let sent = 1; sent < REQUESTS / 2; sent += 1) oneByOne.push(await post());
    const together = await Promise.all(Array.from({ length: REQUESTS / 2 }, () => post()));
    expect([...oneByOne, ...together]).toEqual(Array.from({ length: REQUESTS - 1 }, () => 201));

    await expect
      .poll(
        async () => {
          await worker.runCron();
          const { rows } = await deployment.database.pool.query<{ left: number; done: number }>(
            `select (select count(*)::int from leasehold.job_state) as left,
             (select count(*)::int from leasehold.finished_jobs) as done`,
          );
          return rows[0];
        },
        { timeout: 20_000 },
      )
      .toEqual({ left: 0, done: REQUESTS - 1 });
  },
);

async function post(init: RequestInit = {}): Promise<number> {
  const response = await worker.request('/v1/jobs', {
    method: 'POST',
    body: JSON.stringify(JOB),
    ...init,
  });
  await response.body?.cancel();
  return response.status;
}
