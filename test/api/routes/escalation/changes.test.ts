/** Also covers leasehold.changed_fields, leasehold.log_schedule_change and leasehold.log_job_action. */
import { expect, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import { listChanges } from '../../../../shared/api/history.ts';
import type { Change } from '../../../../shared/api/history.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';
import { advanceAllClocks, advanceClock, readClock } from '../../../support/clock.ts';
import { waitForStableLog } from '../../../support/stable-log.ts';
import { useApp } from '../../../support/app.ts';
import type { CallOptions } from '../../../support/app.ts';

const app = await useApp();
const { sql, pool } = app.database;

const SCHEDULE = { cron: '0 7 * * *', time_zone: 'UTC', type: 't', payload: 'secret' };

async function act(method: string, path: string, body?: object) {
  const answer = await app.call(method, `/v1/${path}`, { body, actor: 'maria' });
  expect(answer.status).toBeLessThan(300);
  return answer.body;
}

/** Reads all pages, and returns the oldest change first. */
async function changes(query: string, options?: CallOptions, cursor = ''): Promise<Change[]> {
  const { body } = await app.call('GET', `/v1/changes?limit=2&${query}${cursor}`, options);
  const next = body['next_cursor'];
  const older = typeof next === 'string' ? await changes(query, options, `&cursor=${next}`) : [];
  return [...older, ...(body['changes'] as Change[]).toReversed()];
}

async function addDead(queue: string): Promise<string> {
  const id = await addJob(sql, { queue });
  const error = { code: 'x', message: 'X.' };
  await callRow(sql, 'fail', { ...(await claimJob(sql, queue)), error, class: 'permanent' });
  return id;
}

test('settings are listed with old and new values, and pauses with their reason', async () => {
  await act('PUT', 'queues/set', { concurrency: 8, weight: 2 });
  await act('PUT', 'queues/set', { concurrency: 12, weight: 2 });
  await act('POST', 'queues/set/pause', { reason: 'outage' });
  expect(await changes('queue=set')).toMatchObject([
    { type: 'configured', actor: 'maria' },
    { fields: [{ name: 'concurrency', old: 8, new: 12 }] },
    { type: 'paused', reason: 'outage' },
  ]);
  expect(await changes('actor=tom')).toEqual([]);
  expect(await changes('since=2099-01-01T00:00:00Z')).toEqual([]);
});

test('each change of a schedule is logged once, without payload and headers', async () => {
  const edit = { cron: '0 8 * * *', payload: 'new secret', headers: { key: 'secret' } };
  for (const [method, path, body] of [
    ['PUT', '', { ...SCHEDULE, queue: 'cron' }],
    ['PATCH', '', edit],
    ['POST', '/pause'],
    ['POST', '/resume'],
  ] as const) {
    await act(method, `schedules/daily${path}`, body);
    await act(method, `schedules/daily${path}`, body);
  }
  await act('DELETE', 'schedules/daily');
  const expected = ['created', 'edited', 'paused', 'resumed', 'deleted'].map((what) => ({
    type: `schedule_${what}`,
    actor: 'maria',
  }));
  const listed = await changes('queue=cron');
  expect(listed).toMatchObject(expected);
  expect(listed[1]).toMatchObject({
    schedule: 'daily',
    fields: [{ old: '0 7 * * *', new: '0 8 * * *' }, { name: 'headers' }, { name: 'payload' }],
  });
  await waitForStableLog(sql);
  const { rows } = await pool.query(`select leasehold.log_changes('0_j0', null, 200) as live`);
  expect(JSON.stringify(rows)).toContain('schedule_edited');
  expect(JSON.stringify([listed, rows])).not.toContain('secret');
});

test('an action on jobs is one entry per queue, and is not repeated in the event log', async () => {
  const ids = [await addDead('bulk'), await addDead('bulk'), await addDead('other')];
  await act('POST', 'jobs/cancel', {
    state: 'dead',
    jobs: [await addDead('bulk')],
    reason: 'left',
  });
  await act('POST', 'jobs/retry', { jobs: ids, reason: 'fixed' });
  await act('POST', 'jobs/retry', { jobs: ids, reason: 'again' });
  await act('POST', 'jobs/reschedule', { job: ids[0], priority: 'high' });
  await act('POST', 'jobs/cancel', { job: ids[0], reason: 'twice' });
  expect(await changes('queue=bulk')).toMatchObject([
    { type: 'cancelled', count: 1, reason: 'left' },
    { type: 'retried', count: 2, reason: 'fixed', job_id: null, job_type: 'email.send' },
    { type: 'edited', fields: [{ name: 'priority', old: 'normal', new: 'high' }] },
    { type: 'cancelled', job_id: ids[0], reason: 'twice' },
  ]);
  expect((await act('GET', 'events?order=newest&type=retried'))['events']).toHaveLength(3);
});

test.each([
  ['answered', 'question', 'complete', { result: 'yes' }],
  ['completed', 'asked_for_human', 'complete', {}],
  ['sent_back', 'asked_for_human', 'send-back', { note: 'Try again.' }],
])('the decision of a person is listed as %s', async (queue, reason, call, body) => {
  const id = await addDead(queue);
  await pool.query('update leasehold.job_state set lane = 7 where job_id = $1', [id]);
  await act('POST', 'claims', { queues: [queue], as_person: true });
  await pool.query('update leasehold.job_state set stop_reason = $2 where job_id = $1', [
    id,
    reason,
  ]);
  await act('POST', `leases/${id}/${call}`, { fencing_token: '2', ...body });
  expect(await changes(`queue=${queue}`)).toMatchObject([
    { type: queue, actor: 'maria', job_id: id },
  ]);
});

test('a limited token sees nothing of other queues, also when a schedule moves', async () => {
  await act('PUT', 'schedules/moves', { ...SCHEDULE, queue: 'hidden' });
  await act('PATCH', 'schedules/moves', { queue: 'mine' });
  const token = { queues: ['mine'] };
  const listed = await changes('', token);
  expect(listed).toMatchObject([{ type: 'schedule_created', queue: 'mine' }]);
  expect(JSON.stringify(listed)).not.toContain('hidden');
  expect((await app.call('GET', '/v1/changes?queue=hidden', token)).status).toBe(403);
});

test('the event log starts or ends at "since"', async () => {
  await addJob(sql);
  await advanceClock(pool, '1 min');
  const since = new Date(await readClock(pool)).toISOString();
  const id = await addJob(sql);
  await waitForStableLog(sql);
  for (const order of ['oldest', 'newest']) {
    const page = await act('GET', `events?since=${since}&limit=5&order=${order}`);
    expect(page).toMatchObject({ events: [{ job_id: id }], more: false });
  }
});

test('retention deletes old actions on jobs, and keeps settings', async () => {
  for (const weight of [2, 3, 4]) await act('PUT', 'queues/set', { weight });
  await act('POST', 'jobs/cancel', { job: await addJob(sql, { queue: 'bulk' }), reason: 'old' });
  expect(await changes('queue=bulk')).toHaveLength(1);
  await advanceAllClocks(pool, '31 days');
  const id = await addJob(sql, { queue: 'bulk' });
  await act('POST', 'jobs/cancel', { job: id, reason: 'today' });
  await pool.query('select leasehold.retain(100, 24)');
  expect(await changes('queue=bulk')).toMatchObject([{ type: 'cancelled', job_id: id }]);
  expect(await changes('queue=set')).toHaveLength(3);
});

test('a rare change is found in limited steps', { tags: 'slow' }, async () => {
  for (const weight of [2, 3, 4]) await act('PUT', 'queues/set', { weight });
  await pool.query(
    `insert into leasehold.queue_events (queue, type, actor) select 'noisy', 'paused', 'bot' from generate_series(1, 20000)`,
  );
  expect(
    (await listChanges(sql, { filter: { queue: 'set' }, limit: 50, cursor: null })).changes,
  ).toEqual([]);
  expect(await changes('queue=set')).toHaveLength(3);
});
