/** Each way in checks for itself. */
import { expect, onTestFinished, test, vi } from 'vitest';

import type { MessageQueue } from '../../../functions/app/extension.ts';
import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/serverless.ts';
import { startDashboard } from '../../../functions/platforms/node/dashboard.ts';
import { signJwt } from '../../../shared/lib/jwt.ts';
import { useApp, LEASEHOLD_AUTH_SECRET, signToken } from '../../support/app.ts';

const app = await useApp({ changesSchema: true, clock: 'running' });
const db = app.database;

test.for(['leasehold.question', 'leasehold.tests', 'mail.onDead', 'mail.onCancel'])(
  'no caller adds a job of the type %s',
  async (type) => {
    const job = { queue: 'mail', type, payload: {} };
    for (const [method, path, body] of [
      ['POST', '/v1/jobs', job],
      ['POST', '/v1/jobs/batch', { jobs: [job] }],
      ['PUT', '/v1/schedules/one', { ...job, cron: '* * * * *', time_zone: 'UTC' }],
      ['PATCH', '/v1/schedules/one', { type }],
    ] as const) {
      expect(await app.call(method, path, { body })).toMatchObject({
        status: 400,
        body: { problems: [{ message: expect.stringContaining('is reserved') as string }] },
      });
    }
  },
);

test.for(['leasehold.test', 'leaseholder', 'mail.onDeadline'])(
  'the type %s is free',
  async (type) => {
    expect((await app.call('POST', '/v1/jobs', { body: { type, payload: {} } })).status).toBe(201);
  },
);

test('leasehold dashboard takes no bearer token of the app', async () => {
  const { link, stop } = await startDashboard({
    connectionString: app.database.pgUrl,
    port: 0,
    isReadOnly: true,
    app: { url: 'http://127.0.0.1:1/leasehold', secret: LEASEHOLD_AUTH_SECRET },
  });
  onTestFinished(stop);
  const headers = { authorization: `Bearer ${await signToken('operate')}` };
  const pause = link.replace(/\?.*/, '/v1/queues/mail/pause');
  expect((await fetch(pause, { method: 'POST', headers })).status).toBe(401);
});

test('jobs.queueRoute runs only messages that the app has signed', async () => {
  vi.stubEnv('VERCEL_REGION', 'iad1');
  vi.stubEnv('VERCEL_ENV', 'production');
  vi.stubEnv('CRON_SECRET', 'secret');
  const sent: unknown[] = [];
  const messageQueue: MessageQueue = {
    send: async (messages) => void sent.push(...messages.map(({ payload }) => payload)),
    receive: async (request, run) => (await run(await request.json()), new Response()),
  };
  const run = vi.fn<() => void>();
  const mail = defineJob({ type: 'mail', run });
  const jobs = leasehold({
    jobs: [mail],
    database: db.pool,
    use: [{ messageQueue }],
    url: false,
    waitUntil: db.waitUntil,
  });
  const deliver = (payload: unknown) =>
    jobs.queueRoute.POST(
      new Request('https://app.test', { method: 'POST', body: JSON.stringify(payload) }),
    );
  await jobs.enqueue(mail);
  await db.backgroundDone();

  const message = { task: 'work', queue: 'mail' };
  for (const forged of [message, null, await signJwt({ message }, 'secret')])
    await expect(deliver(forged)).rejects.toThrow('not signed');
  expect(run).not.toHaveBeenCalled();
  await Promise.all(sent.map(deliver));
  await db.backgroundDone();
  expect(run).toHaveBeenCalledOnce();
});
