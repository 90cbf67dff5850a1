/** Bulk actions whose response is lost. Also covers leasehold.plan_request and leasehold.was_resolved_by. */
import { expect, test } from 'vitest';

import { createClient } from '../../../../shared/client/client.ts';
import { advanceClockTo } from '../../../support/clock.ts';
import { useApp, signToken } from '../../../support/app.ts';
import { createApp } from '../../../../functions/http/app.ts';

const app = await useApp();
const { pool } = app.database;
const { faults } = app.http.endpoint;
const token = await signToken('operate');

async function addDeadJobs(queue: string, count: number): Promise<string[]> {
  const jobs = Array.from({ length: count }, () => ({ queue, type: 't', payload: 0 }));
  const { body } = await app.call('POST', '/v1/jobs/batch', { body: { jobs } });
  await buryAll(queue);
  return (body['jobs'] as { id: string }[]).map(({ id }) => id);
}

async function buryAll(queue: string): Promise<void> {
  await pool.query(
    `select leasehold.bury(s, now(), 'test', 'attempts_used_up', null) from leasehold.job_state s where s.queue = $1 and s.lane <> 8`,
    [queue],
  );
}

async function retriesPerJob(queue: string): Promise<unknown[]> {
  const text = 'select distinct manual_retries from leasehold.job_state where queue = $1';
  const { rows } = await pool.query<{ manual_retries: number }>(text, [queue]);
  return rows.map((row) => row.manual_retries);
}

/**
 * A client that loses the first response to each request. Before it repeats the request, the jobs of the queue die again.
 *
 * @param isCutOff the service also fails to store its response, as if its process had ended
 */
function createUnluckyClient(queue: string, isCutOff: boolean) {
  const seen = new Set<string | null>();
  const fetch = async (request: Request): Promise<Response> => {
    const key = request.headers.get('idempotency-key');
    const isFirst = !seen.has(key);
    seen.add(key);
    if (isFirst && isCutOff)
      faults.next({ kind: 'sql_error', code: 'XX000' }, { match: /end_request/ });
    const response = await createApp(app.deps()).fetch(request);
    if (!isFirst) return response;
    await buryAll(queue);
    if (isCutOff)
      await advanceClockTo(pool, 'select claimed_until from leasehold.idempotency_keys');
    throw new TypeError('fetch failed');
  };
  const ports = { random: { next: () => 0 } };
  return createClient({ url: 'https://leasehold.test', token, fetch, ports }).api;
}

test.each([false, true])(
  'a repeat of a retry or a cancel does nothing twice, and counts right (cut off: %s)',
  async (isCutOff) => {
    const queue = `chosen-${isCutOff}`;
    const ids = await addDeadJobs(queue, 3);
    const api = createUnluckyClient(queue, isCutOff);
    const reason = 'r';
    expect(await api.retryJobs({ jobs: ids, reason })).toMatchObject({ count: 3 });
    expect(await retriesPerJob(queue)).toEqual([1]);
    expect(await api.cancelJobs({ state: 'dead', jobs: ids.slice(2), reason })).toMatchObject({
      count: 1,
    });
    expect(
      await api.cancelJobs({ state: 'dead', filter: { queue }, expected_count: 2, reason }),
    ).toMatchObject({ count: 2 });
    const added = await app.call('POST', '/v1/jobs', { body: { queue, type: 't', payload: 0 } });
    expect(await api.cancelJobs({ job: String(added.body['id']) })).toMatchObject({
      outcome: 'cancelled',
    });
    const { changes } = (await app.call('GET', `/v1/changes?queue=${queue}`)).body;
    const counts = { retried: 0, cancelled: 0 };
    for (const { type, count } of changes as { type: string; count: number }[])
      if (type === 'retried' || type === 'cancelled') counts[type] += count;
    expect(counts).toEqual({ retried: 3, cancelled: 4 });
  },
);

test.each(['retry', 'cancel_dead'])(
  '%s counts right when the response of the database is lost',
  async (verb) => {
    const [path, state] = verb === 'retry' ? ['/v1/jobs/retry'] : ['/v1/jobs/cancel', 'dead'];
    const body = { jobs: await addDeadJobs(verb, 2), state, reason: 'r' };
    const { fired } = faults.next(
      { kind: 'drop_after_commit' },
      { match: new RegExp(`leasehold\\.${verb}\\(`) },
    );
    expect((await app.call('POST', path, { body })).body).toMatchObject({
      count: 2,
    });
    await fired;
    expect((await app.call('POST', path, { body })).body).toMatchObject({
      count: 0,
    });
  },
);

test(
  'each page of a retry by filter keeps its jobs when it is cut off and repeated',
  { tags: 'slow' },
  async () => {
    await addDeadJobs('paged', 1000);
    await addDeadJobs('paged', 2);
    const api = createUnluckyClient('paged', true);
    const request = { filter: { queue: 'paged' }, expected_count: 1002, reason: 'r' };
    const first = await api.retryJobs(request);
    const cursor = 'next_cursor' in first ? first.next_cursor : undefined;
    const second = await api.retryJobs({ ...request, cursor });
    expect([first, second]).toMatchObject([{ count: 1000 }, { count: 2 }]);
    expect(second).not.toHaveProperty('next_cursor');
    expect(await retriesPerJob('paged')).toEqual([1]);
  },
);
