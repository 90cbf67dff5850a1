/** The order example of the docs while its process is killed. The acceptance suite kills a job with steps on each host. */
import { fork } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { expect, onTestFinished, test } from 'vitest';

import { fulfilOrder, notify } from '../../../docs/examples/steps/order.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { createNewJob, enqueue } from '../../../shared/jobs/enqueue.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import { createTestDatabase } from '../../support/database.ts';
import { answerQuestion } from './support/answer-question.ts';
import { RECIPIENTS, startServices } from './support/services.ts';
import { useRealDate } from '../../support/clock.ts';

useRealDate();

test('S1.12 a killed order has every effect once, and no job is stuck; crash test (d)', async () => {
  // Always between the charge and its answer. Then around random mails, and around the last one, which wakes the parent.
  const killAt = [1, randomInt(2, 50), randomInt(50, 100), 101];
  let kills = Promise.resolve();
  const killIn = (ms: number): Promise<void> =>
    (kills = kills.then(() => pause(ms)).then(() => app.kill()));
  const services = await startServices(async (count) => {
    if (count === 1) await killIn(0);
    else if (killAt.includes(count)) void killIn(randomInt(40));
  });
  const app = await startOrderApp({ SERVICES_URL: services.url, COOL_OFF: '1 s' });
  onTestFinished(async () => {
    await kills;
    await app.close();
    await services.close();
  }, 60_000);
  const { sql, pool } = app.database;
  for (const { queue } of [fulfilOrder, notify]) {
    const settings = { lease_seconds: 3, max_attempts: 20, backoff_initial_ms: 1 };
    await callValue(sql, 'configure_queue', { queue, settings, actor: 'test' });
  }
  const job = await createNewJob(fulfilOrder, [{ orderId: 'A', cents: 500 }]);
  await enqueue(sql, { job, actor: 'test' });

  const unfinished = async (): Promise<unknown[]> => {
    // One more kill, while the order resumes and spawns its children.
    if (await answerQuestion(sql, 'ship')) void killIn(randomInt(300));
    await app.wake();
    return (
      await pool.query<object>(
        'select queue, lane, waits_for, stop_reason from leasehold.job_state',
      )
    ).rows;
  };
  await expect.poll(unfinished, { timeout: 120_000, interval: 700 }).toEqual([]);

  expect(services.effects.toSorted()).toEqual(
    ['charge A', ...RECIPIENTS.map((to) => `send A ${to}`)].toSorted(),
  );
  const order = await callValue<'get_job', Job | null>(sql, 'get_job', { job_id: job.id });
  expect(order?.result).toEqual({ shipped: true, notified: 100 });
  expect(order?.attempts.map(({ outcome }) => outcome)).toContain('lease_expired');
}, 180_000);

/** After a kill with SIGKILL, a new process takes over. */
async function startOrderApp(env: Readonly<Record<string, string>>) {
  const database = await createTestDatabase({ clock: 'running' });
  const start = () => {
    const child = fork(new URL('support/order-on-node.ts', import.meta.url), {
      env: { ...env, DATABASE_URL: database.pgUrl },
      execArgv: [],
      stdio: 'ignore',
    });
    return { child, exited: once(child, 'exit') };
  };
  let running = start();
  const stop = async (): Promise<void> => {
    running.child.kill('SIGKILL');
    await running.exited;
  };
  return {
    database,
    wake: () => new Promise((resolve) => void running.child.send('wake', resolve)),
    kill: async () => {
      await stop();
      running = start();
    },
    close: () => stop().then(() => database.drop()),
  };
}
