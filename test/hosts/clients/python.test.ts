/** Clients that other people wrote understand our API, our signatures and our events. */
import { copyFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import * as z from 'zod';

import { httpRequest } from '../../../functions/package/http-request.ts';
import { defineEvent, defineJob } from '../../../functions/package/index.ts';
import { relay } from '../../../functions/package/relay.ts';
import { signingKey } from '../../../infra/dev/secrets.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { serveFetch } from '../../support/loopback-server.ts';
import { hasPeer } from '../../support/peers.ts';
import { createFolder } from '../support/sample-app.ts';
import { LONG, runSchemathesis, runTool, serveApp } from './support/python.ts';

const SCRIPTS = join(import.meta.dirname, 'support');
const POLLING = { timeout: 120_000 };

describe.runIf(hasPeer('clients'))('in Python', LONG, () => {
  test('a generated client enqueues, claims, renews, completes and publishes', async () => {
    const paid = defineEvent({ type: 'order.paid', schema: z.object({ orderId: z.string() }) });
    const receipts: string[] = [];
    const receipt = defineJob({
      type: 'order.receipt',
      on: [paid],
      run: ({ payload }) => void receipts.push(payload.orderId),
    });
    const { app, url, token } = await serveApp({ jobs: [receipt] });
    const running = await app.start();
    onTestFinished(() => running.stop());
    const folder = createFolder();
    const variables = { LEASEHOLD_URL: url, LEASEHOLD_TOKEN: token };

    const text = readIfPresent('docs/reference/openapi.md') ?? '';
    const [{ text: command }] = samplesOf({ text }, 'sh');
    await runTool(['sh', '-c', `${command.trim()} --fail-on-warning`], folder, variables);
    copyFileSync(join(SCRIPTS, 'use_client.py'), join(folder, 'main.py'));
    expect((await runTool(['python', 'main.py'], folder, variables)).split('\n')).toEqual([
      "claimed True {'for': 'Zoë'}",
      'heartbeat held',
      "job succeeded {'pages': 3}",
      'problem not_found',
      '',
    ]);
    await expect.poll(() => receipts, POLLING).toEqual(['42']);
  });

  test.for(['structured', 'binary'] as const)(
    '`standardwebhooks` and `cloudevents` accept a webhook, and events in %s mode',
    async (format) => {
      const requests: { path: string; headers: object; body: string }[] = [];
      const receiver = await serveFetch(async (request) => {
        const [path, headers] = [
          new URL(request.url).pathname,
          Object.fromEntries(request.headers),
        ];
        requests.push({ path, headers, body: await request.text() });
        return new Response(null, { status: 204 });
      });
      onTestFinished(() => receiver.close());
      const secrets = [signingKey(), signingKey()];
      const webhook = httpRequest({ secrets, allowedHosts: [`127.0.0.1:${receiver.port}`] });
      const target = relay({ url: receiver.url('/events'), secrets, format, allowHttp: true });
      const { app, pool } = await serveApp({ jobs: [webhook], use: [target] });

      const data = { 名前: 'Zoë 🛒' };
      const append = `select leasehold.append_event(leasehold.new_job_id(), 'order', 'Zoë "50%25"', 'order.placed', $1,
        p_headers => '{"tenant": "a b"}', p_occurred_at => '2026-03-01T12:00:00.123Z')`;
      for (const payload of [data, null]) await pool.query(append, [payload]);
      await app.enqueue(webhook, { url: receiver.url('/webhook'), body: data });
      const running = await app.start();
      onTestFinished(() => running.stop());
      await expect.poll(() => requests, POLLING).toHaveLength(3);

      const folder = createFolder();
      const sorted = requests.toSorted((one, other) => one.path.localeCompare(other.path));
      writeFileSync(join(folder, 'requests.json'), JSON.stringify(sorted));
      const read = await runTool(['python', join(SCRIPTS, 'read_requests.py'), ...secrets], folder);
      const event = {
        specversion: '1.0',
        source: '/leasehold',
        type: 'order.placed',
        time: '2026-03-01 12:00:00.123000+00:00',
        aggregateid: 'Zoë "50%25"',
        tenant: 'a b',
      };
      expect(JSON.parse(read)).toMatchObject([
        { ...event, aggregateversion: '1', data },
        { ...event, aggregateversion: '2', data: null },
        data,
      ]);
    },
  );

  test("Schemathesis gets only documented responses to the document's examples", async () => {
    expect(await runSchemathesis('--phases examples')).toMatch(/\d{2,} generated, \d{2,} passed/);
  });

  test('Ruff finds no fault in the scripts of these tests', async () => {
    const options = ['--no-cache', '--target-version=py315'];
    expect(await runTool(['ruff', 'check', ...options], SCRIPTS)).toContain('All checks passed');
    await runTool(['ruff', 'format', '--check', ...options], SCRIPTS);
  });
});
