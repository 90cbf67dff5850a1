/** Jobs that a producer adds by SQL. One call tells the service about them, and they start on time. */
import { execFile, spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { beforeEach, describe, expect, test } from 'vitest';
import { z } from 'zod';

import { createApp } from '../../../functions/http/app.ts';
import { createJobs } from '../../../functions/app/jobs.ts';
import { createClient } from '../../../shared/client/client.ts';
import type { Client } from '../../../shared/client/client.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { signToken } from '../../support/app.ts';
import { useDatabase } from '../../support/fixture.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { createFunctionHost } from './support/function-host.ts';
import type { FunctionHost } from './support/function-host.ts';

const sendEmail = defineJob({
  queue: 'emails',
  type: 'email.send',
  schema: z.string(),
  run: ({ payload }) => void payloads.push(payload),
});

const db = await useDatabase({ clock: 'shared' });
let host: FunctionHost;
let client: Client;
let payloads: unknown[];
beforeEach(async () => {
  payloads = [];
  // The sweep is off, so only the wake-up can start a job.
  host = createFunctionHost(db, { jobs: [sendEmail], sweepMs: null });
  client = createClient({
    url: 'https://leasehold.test',
    token: await signToken('enqueue'),
    fetch: (request) => createApp(host.deps).fetch(request),
  });
});

const addBySql = async (payload: string, delayMs = 0): Promise<void> => {
  await db.pool.query(
    `select leasehold.enqueue(leasehold.new_job_id(), 'emails', 'email.send', to_jsonb($1::text), p_delay_ms => $2)`,
    [payload, delayMs],
  );
};
const oneSecond = (): Promise<void> => host.pass(1000, { cron: false });

describe('a job that was added by plain SQL', () => {
  test('starts after one call without a body; a delayed job starts at its time', async () => {
    await addBySql('now');
    await addBySql('later', 60_000);
    await oneSecond();
    expect(payloads).toEqual([]);
    expect(await host.call('POST', '/v1/wake', { scope: 'enqueue' })).toMatchObject({
      status: 202,
    });
    await oneSecond();
    expect(payloads).toEqual(['now']);
    await host.pass(60_000, { cron: false });
    expect(payloads).toEqual(['now', 'later']);
  });

  test('starts without a search of the whole database when the call names its queue', async () => {
    await addBySql('now');
    await client.api.wake({ queues: ['emails'], next_due_at: null });
    await host.app.backgroundDone();
    expect(payloads).toEqual(['now']);
    expect(host.counts.ticks).toBe(0);
  });

  test('does not hide a delayed job that the call does not mention', async () => {
    await addBySql('now');
    await addBySql('later', 5000);
    await client.api.wake({ queues: ['emails'] });
    // The dispatcher rounds its alarm up to the next millisecond.
    await host.pass(5002, { cron: false });
    expect(payloads).toEqual(['now', 'later']);
  });

  test(
    'can be announced a hundred times: the calls share a few queries and do not wait for them',
    { tags: 'slow' },
    async () => {
      await Promise.all(Array.from({ length: 100 }, () => client.wake()));
      await oneSecond();
      expect(host.counts.ticks).toBeGreaterThan(0);
      expect(host.counts.ticks).toBeLessThan(6);
    },
  );
});

describe(
  'the examples for producers in other languages work as documented',
  { tags: 'slow' },
  () => {
    const page = readFileSync(
      new URL('../../../docs/guides/other-languages.md', import.meta.url),
      'utf8',
    );
    const block = (language: string): string =>
      new RegExp(`\`\`\`${language}\\n(.*?)\`\`\``, 's').exec(page)?.[1] ?? '';
    // The statements of the transaction need a driver. They are the lines between the two statements of the call.
    const python = block('python').replace(/^with .*?^(?=urllib)/ms, '');

    test.for([
      ['sh', '-c', block('sh')],
      ['python3', '-c', `import os, urllib.request\n${python}`],
    ] as const)('%s', async ([program, flag, text], { skip }) => {
      const needed = program === 'sh' ? 'curl' : program;
      skip(spawnSync(needed, ['--version']).status !== 0, `${needed} is not installed`);
      const server = await startLoopbackServer();
      server.serve(({ method = '', url = '', headers }, response) => {
        const { authorization = '' } = headers;
        const request = new Request(server.url(url), { method, headers: { authorization } });
        void createApp(host.deps)
          .fetch(request)
          .then(({ status }) => response.writeHead(status).end());
      });
      await addBySql('now');
      const env = { LEASEHOLD_URL: server.url(''), LEASEHOLD_TOKEN: await signToken('enqueue') };
      await promisify(execFile)(program, [flag, text], { env: { ...process.env, ...env } });
      await oneSecond();
      expect(payloads).toEqual(['now']);
      await server.close();
    });
  },
);

test('jobs of a transaction start by themselves after the commit, a delayed one at its time', async () => {
  const jobs = createJobs({ deps: async () => host.deps });
  await jobs.transaction(db.pool, async (tx) => {
    await jobs.enqueue(sendEmail, 'now', { tx });
    await jobs.enqueue(sendEmail, 'later', { delay: '5 s', tx });
    await host.app.backgroundDone();
    expect(payloads).toEqual([]);
  });
  await host.app.backgroundDone();
  expect(payloads).toEqual(['now']);
  await host.pass(5000, { cron: false });
  expect(payloads).toEqual(['now', 'later']);
});

describe('POST /v1/wake', () => {
  test.each([
    ['without a token', { scope: null }, 401],
    ['with a token for reading', { scope: 'read' }, 403],
    ['for a queue that its token does not allow', { queues: ['other'] }, 403],
  ])('refuses a call %s', async (_, options, status) => {
    const body = { queues: ['emails'] };
    expect(await host.call('POST', '/v1/wake', { body, ...options })).toMatchObject({ status });
    expect(host.counts.launches).toBe(0);
  });

  test('refuses a call that names too many queues', async () => {
    const queues = Array.from({ length: 33 }, (_, i) => `q${i}`);
    expect(await host.call('POST', '/v1/wake', { body: { queues } })).toMatchObject({
      status: 400,
      body: {
        problems: [{ path: 'queues', message: 'must be an array of at most 32 queue names' }],
      },
    });
  });
});
