/** What an open dashboard costs the database in a server process. */
import { Client } from 'pg';
import { expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { readPoll } from '../../../shared/dispatch/poll.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { FEED_PACE_MS } from '../../../shared/lib/limits.ts';
import { view } from './support/viewer.ts';
import { useDatabase } from '../../support/fixture.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const POLL_MS = 100;
const sendMail = defineJob({ type: 'mail.send', schema: z.null(), run: () => undefined });
const db = await useDatabase({ clock: 'running' });

function newProcess(): NodeJobs {
  return leasehold({
    jobs: [sendMail],
    database: db.pool,
    logger: new RecordingLog(),
    access: () => ({ name: 'sam', scopes: 'everything' }),
  });
}

async function openDashboard(jobs: NodeJobs) {
  const response = await jobs.fetch(new Request('http://localhost/leasehold/v1/events/stream'));
  const viewer = view(response.body as ReadableStream<Uint8Array>);
  onTestFinished(() => viewer.leave());
  await viewer.until(({ messages }) => messages.length > 0);
  return { viewer, polls: response.headers.has('leasehold-feed') };
}

test('in a process that polls for jobs, an open dashboard adds no statement, and sees other processes', async () => {
  const query = vi.spyOn(Client.prototype, 'query');
  const count = (pattern: RegExp): number =>
    query.mock.calls.filter(([statement]) => pattern.test(JSON.stringify(statement))).length;
  const afterPolls = async (times: number): Promise<void> => {
    query.mockClear();
    await expect.poll(() => count(/due_queues/), { timeout: 20_000 }).toBeGreaterThan(times);
  };
  const jobs = newProcess();
  const running = await jobs.start({ pollInterval: `${POLL_MS} ms` });
  onTestFinished(() => running.stop());
  await waitForStableLog(db.sql);
  await afterPolls(5);
  const { viewer, polls } = await openDashboard(jobs);

  await afterPolls(FEED_PACE_MS / POLL_MS + 5);
  expect(count(/log_changes|overview/)).toBe(0);
  expect(polls).toBe(false);

  // This process has no work with a delayed job, so only the poll can notice it.
  const { id } = await newProcess().enqueue(sendMail, null, { delay: '1 h' });
  await viewer.sees(id);
  expect(count(/log_changes/)).toBeGreaterThan(0);
});

test('a process that runs no jobs polls for the dashboard, and tells the dashboard so', async () => {
  const { viewer, polls } = await openDashboard(newProcess());
  expect(polls).toBe(true);
  await viewer.sees((await newProcess().enqueue(sendMail, null)).id);
});

test('leasehold.log_end notices a change of a queue, also after an action on a job', async () => {
  const logEnd = async () => (await readPoll(db.sql, { limit: 1, perQueue: 1 })).log_end;
  // Actions on jobs leave such rows, which are not part of the stream.
  await db.pool.query(
    `insert into leasehold.queue_events (xact_id, queue, type, actor, at) values (null, 'q', 'retried', 'sam', now())`,
  );
  const before = await logEnd();
  await newProcess().fetch(
    new Request('http://localhost/leasehold/v1/queues/q', {
      method: 'PUT',
      headers: { 'content-type': 'application/json', 'sec-fetch-site': 'same-origin' },
      body: '{"max_attempts":2}',
    }),
  );
  expect(await logEnd()).not.toBe(before);
});
