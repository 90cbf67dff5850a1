/** Each call that writes runs twice: undisturbed, and with the first response to each of its statements lost. */
// @module-tag slow
import { uuidv7 } from 'uuidv7';
import { expect, test, vi } from 'vitest';

import {
  defineEvent,
  defineJob,
  PermanentError,
  unchecked,
} from '../../../functions/package/index.ts';
import { useApp } from '../../support/app.ts';
import { breaksInvariant } from '../../support/audit.ts';
import { withJobs } from '../../support/with-jobs.ts';

type State = 'new' | 'dead' | 'retrying' | 'waiting' | 'asking' | 'done';
const placed = defineEvent({
  type: 'placed',
  schema: unchecked<State>(),
  key: (state) => state,
  outbox: { aggregateType: 'order', aggregateId: () => uuidv7() },
});
const order = defineJob({
  type: 'order',
  on: [placed],
  run: async ({ payload }, ctx) => {
    if (payload === 'dead') throw new PermanentError('No.', { code: 'no' });
    if (payload === 'done') return;
    if (payload === 'retrying') throw new Error('Later.');
    await (payload === 'asking' ? ctx.askPerson('go', 'Well?') : ctx.waitFor('go'));
  },
});
const fixture = withJobs(await useApp({ jobs: [order] }));
const { app, jobs } = fixture;

const http = async (method: string, path: string, body?: object) => {
  const response = await app.call(method, `/v1/${path}`, { body });
  return [response.status, response.body];
};
const DAILY = { cron: '0 8 * * *', payload: 'new' } as const;

/** The name of the call, the state of the job that exists before it, and the call. */
const CALLS: [string, State, (id: string) => Promise<unknown>][] = [
  ['enqueue', 'new', () => jobs.enqueue(order, 'new')],
  ['enqueue with an id', 'new', () => jobs.enqueue(order, 'new', { id: uuidv7() })],
  ['enqueue with an old id', 'new', (id) => jobs.enqueue(order, 'new', { id })],
  ['enqueue of a duplicate', 'new', () => jobs.enqueue(order, 'new', { dedupKey: 'key' })],
  [
    'enqueue that replaces',
    'new',
    () => jobs.enqueue(order, 'new', { dedupKey: 'key', onDuplicate: 'replace' }),
  ],
  [
    'enqueue of a list',
    'new',
    () => jobs.enqueue(Array.from({ length: 30 }, () => order.job('new'))),
  ],
  ['publish', 'new', () => jobs.publish(placed, 'new')],
  ['publish of a list', 'new', () => jobs.publish([placed.event('new')])],
  ['cancel', 'new', (id) => jobs.cancel(id)],
  ['cancel with a child', 'asking', (id) => jobs.cancel(id)],
  ['cancel by key', 'new', () => jobs.cancel({ job: order, dedupKey: 'key' })],
  ['cancel unless started', 'waiting', (id) => jobs.cancel(id, { unlessStarted: true })],
  [
    'reschedule by key',
    'new',
    () => jobs.reschedule({ job: order, dedupKey: 'key' }, { delay: '1 hour' }),
  ],
  ['delete', 'dead', (id) => jobs.delete(id)],
  ['cancelMany', 'new', () => jobs.cancelMany({ where: { type: order } })],
  ['retryMany', 'dead', () => jobs.retryMany({ where: { type: order } })],
  ['runRetries', 'retrying', () => jobs.runRetries({ where: { type: order } })],
  ['deleteMany', 'dead', () => jobs.deleteMany({ where: { type: order } })],
  ['reschedule', 'new', (id) => jobs.reschedule(id, { delay: '1 hour' })],
  ['sendSignal', 'waiting', (id) => jobs.sendSignal(id, 'go')],
  [
    'sendSignal by key',
    'waiting',
    () => jobs.sendSignal({ queue: 'order', dedupKey: 'key' }, 'go'),
  ],
  ['answer', 'asking', (id) => jobs.answer(id, 'go', 'yes')],
  ['retry', 'dead', (id) => jobs.retry(id)],
  ['rerun', 'dead', (id) => jobs.rerun(id)],
  [
    'rerunMany',
    'done',
    (id) => jobs.rerunMany({ where: { type: order, tag: id } }, { id: uuidv7(), reason: 'Tax' }),
  ],
  ['cancel of a dead job', 'dead', (id) => jobs.cancel(id, { state: 'dead' })],
  ['queues', 'new', () => jobs.queues.pause(order)],
  ['queues.resume', 'new', () => jobs.queues.pause(order).then(() => jobs.queues.resume(order))],
  ['queues.configure', 'new', () => jobs.queues.configure(order, { concurrency: 3 })],
  [
    'schedules',
    'new',
    async () => [
      await jobs.schedules.upsert('daily', order, DAILY),
      await jobs.schedules.pause('daily'),
      await jobs.schedules.resume('daily'),
      await jobs.schedules.delete('daily'),
    ],
  ],
  [
    'limits',
    'new',
    async () => {
      await app.database.pool.query(
        `insert into leasehold.limits (id, concurrency) values ('plan', 1) on conflict do nothing`,
      );
      const key = { name: 'plan', key: 'acme' };
      return [await jobs.limits.set(key, { concurrency: 2 }), await jobs.limits.reset(key)];
    },
  ],
  ['POST jobs', 'new', () => http('POST', 'jobs', { type: 'order', payload: 'new' })],
  ['POST run-retries', 'retrying', () => http('POST', 'jobs/run-retries', { queue: 'order' })],
  [
    'POST retry',
    'dead',
    () =>
      http('POST', 'jobs/retry', {
        filter: { queue: 'order' },
        expected_count: 1,
        reason: 'Mended.',
      }),
  ],
  [
    'POST cancel',
    'dead',
    () =>
      http('POST', 'jobs/cancel', {
        state: 'dead',
        filter: { queue: 'order' },
        expected_count: 1,
        reason: 'Old.',
      }),
  ],
  [
    'POST events',
    'new',
    () =>
      http('POST', 'outbox/events', {
        aggregate_type: 'order',
        aggregate_id: uuidv7(),
        type: 'imported',
      }),
  ],
  [
    'DELETE queue',
    'new',
    () => http('PUT', 'queues/empty', {}).then(() => http('DELETE', 'queues/empty')),
  ],
];

/** These only read, build an entry of the app's list, or run the app's code. If the app's own commit gets no response, its driver throws. */
const OTHERS =
  /^(?:~|get|list|count|attempts$|events$|\w+Query$|watch|result$|wake$|runDue$|transaction$)/;

test('the table has every call that writes', () => {
  const missing = Object.keys(jobs).filter(
    (name) => !OTHERS.test(name) && !CALLS.some(([one]) => one === name),
  );
  expect(missing).toEqual([]);
});

for (const [name, state, call] of CALLS) {
  test(
    `${name} gives the same answer and wake-ups after a lost response`,
    /^(POST|PUT|PATCH|DELETE) /.test(name) ? { tags: 'slow' } : {},
    async () => {
      const observe = async (isLost: boolean): Promise<string> => {
        breaksInvariant('accepted_is_kept');
        await app.database.pool.query('delete from leasehold.job_state');
        await jobs.queues.resume(order);
        const id = uuidv7();
        await jobs.enqueue(order, state, { id, dedupKey: 'key', tags: [id] });
        if (state !== 'new') await fixture.work('order');
        await fixture.wakeUps();
        const { sql, sent } = app.deps();
        sent.pokes.length = app.launched.length = app.wakes.length = 0;
        const query = sql.query.bind(sql);
        using _spy = vi.spyOn(sql, 'query').mockImplementation((...args) => {
          if (isLost) app.http.endpoint.faults.next({ kind: 'drop_after_commit' });
          return query(...args);
        });
        const answer = await call(id);
        const wakeUps = (await fixture.wakeUps()).length + app.launched.length + app.wakes.length;
        return JSON.stringify({ answer, wakeUps }).replaceAll(
          /[\da-f-]{36}|\d{4}-[\d-]+T[\d:.]+Z/g,
          '',
        );
      };
      const undisturbed = await observe(false);
      expect(undisturbed).not.toMatch(/"answer":\[[45]\d\d,/);
      expect(await observe(true)).toBe(undisturbed);
    },
  );
}
