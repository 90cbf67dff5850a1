import { describe, expect, test } from 'vitest';

import { createApp } from '../../../functions/http/app.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { MEASURES } from '../../../shared/api/metrics.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { parsePrometheus } from '../../engine/metrics/support/parse-prometheus.ts';
import type { ParsedSample } from '../../engine/metrics/support/parse-prometheus.ts';
import { useApp } from '../../support/app.ts';
import type { CallOptions } from '../../support/app.ts';

const app = await useApp();

const ask = async (path: string, options?: CallOptions): Promise<Response> =>
  await createApp(app.deps()).fetch(await app.request('GET', path, options));

const scrape = async (path = '/metrics'): Promise<readonly ParsedSample[]> => {
  const response = await ask(path);
  expect(response.status).toBe(200);
  expect(response.headers.get('content-type')).toBe('text/plain; version=0.0.4; charset=utf-8');
  return parsePrometheus(await response.text());
};

describe('S1.19 GET /metrics', () => {
  test('returns every metric of a deployment in use', async () => {
    await app.call('PUT', '/v1/queues/q', { body: { concurrency: 5 } });
    const job = { queue: 'q', type: 't', payload: null };
    expect(await app.call('POST', '/v1/jobs', { body: job })).toMatchObject({ status: 201 });
    const samples = await scrape();
    expect(samples).toContainEqual({
      name: 'leasehold_jobs',
      labels: { queue: 'q', state: 'queued' },
      value: 1,
    });
    const names = new Set(samples.map(({ name }) => name));
    // These have no samples until something happens.
    const absent = [
      'leasehold_problem_age_seconds',
      'leasehold_claim_latency_seconds',
      'leasehold_run_seconds',
      'leasehold_completion_latency_seconds',
      'leasehold_retries',
      'leasehold_lost_reports',
      'leasehold_claim_query_seconds',
      'leasehold_outbox_batch_seconds',
      'leasehold_outbox_batch_events',
      'leasehold_outbox_payload_cleanup_age_seconds',
      'leasehold_inbox_accepted',
      'leasehold_inbox_duplicates',
      'leasehold_inbox_lag_seconds',
      'leasehold_inbox_parked',
      'leasehold_last_tick_timestamp_seconds',
    ];
    expect(Object.keys(MEASURES).filter((name) => !names.has(name))).toEqual(absent);
  });

  test('names a problem by its kind and queue', async () => {
    await addJob(app.deps().sql, { queue: 'cards' });
    const lease = await claimJob(app.deps().sql, 'cards');
    const error = { code: 'declined', message: 'no' };
    await callRow(app.deps().sql, 'fail', { ...lease, error, class: 'permanent' });
    const samples = await scrape('/metrics?fresh=1');
    expect(samples.filter(({ name }) => name === 'leasehold_problem_age_seconds')).toMatchObject([
      { labels: { queue: 'cards', kind: 'dead' } },
    ]);
  });

  test('queries the database once for many scrapes, and again with fresh=1', async () => {
    await scrape();
    const before = app.http.endpoint.requests;
    for (let i = 0; i < 20; i += 1) await scrape();
    expect(app.http.endpoint.requests).toBe(before);
    await scrape('/metrics?fresh=1');
    expect(app.http.endpoint.requests).toBe(before + 1);
  });

  test('is 500 when the database fails', async () => {
    app.http.endpoint.faults.next({ kind: 'sql_error', code: 'XX000' });
    expect((await ask('/metrics?fresh=1')).status).toBe(500);
  });

  test('needs the scope read and a token for all queues', async () => {
    expect((await ask('/metrics', { scope: null })).status).toBe(401);
    expect((await ask('/metrics', { scope: 'work' })).status).toBe(403);
    expect((await ask('/metrics', { queues: ['q'] })).status).toBe(403);
    expect((await ask('/metrics?fresh=yes')).status).toBe(400);
  });
});

describe('S1.19 GET /v1/overview', () => {
  test('shows a limited token only its own queues', async () => {
    await app.call('PUT', '/v1/queues/mine', { body: {} });
    const { body } = await app.call('GET', '/v1/overview', { queues: ['mine', 'none'] });
    expect(body).toMatchObject({ queues: [{ name: 'mine' }], left_out: 0 });
    expect((await app.call('GET', '/v1/overview', { scope: 'work' })).status).toBe(403);
    const filtered = await app.call('GET', '/v1/overview?queue=mine');
    expect(filtered).toMatchObject({ status: 400, body: { problems: [{ path: 'queue' }] } });
  });
});
