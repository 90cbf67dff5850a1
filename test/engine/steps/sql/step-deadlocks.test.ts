import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();
const scene = withQueue(db);

test('a cancelled job that waits locks its key before its row', async () => {
  const job = await scene.start({ ordering_key: 'k' });
  await callValue(db.sql, 'cancel', { job_id: job.job_id, actor: 'tom' });
  const answer = await scene.overlap(
    (sql) => addJob(sql, { queue: scene.queue, ordering_key: 'k' }),
    (sql) => scene.waitFor(job, { sql }),
    (sql) => scene.signal(job, { sql }),
  );
  expect(answer.outcome).toBe('cancelled');
});

test('a retry of a parent and its child does not deadlock with cancelling that child', async () => {
  const [parent, child] = await scene.family();
  await scene.kill(parent);
  await scene.kill(child);
  const outcomes = await scene.overlap(
    // The first half of cancelling: it has the row of the child, and needs the parent's record of it next.
    (sql) =>
      sql.query('select from leasehold.job_state where job_id = $1 for update', [child.job_id]),
    (sql) =>
      sql.query(`select outcome from leasehold.retry($1, 'r', 'maria', null, 'parts')`, [
        JSON.stringify([parent.job_id, child.job_id]),
      ]),
    (sql) => callSql(sql, 'cancel_dead', { job_ids: [child.job_id], reason: 'r', actor: 'tom' }),
  );
  expect(outcomes).toEqual([{ outcome: 'retried' }, { outcome: 'not_dead' }]);
});

/** A running parent with keys, a question that a person has, a running child and a dead child. */
async function createFamily() {
  scene.queue = uuidv7();
  const first = await scene.start({ ordering_key: 'parent', dedup_key: 'parent' });
  await scene.spawn(first, [{ ordering_key: 'child', dedup_key: 'child', priority: 'high' }, {}]);
  const [child, dead] = [await scene.claim(), await scene.claim()];
  await scene.kill(dead);
  await scene.ask(first);
  return {
    child,
    dead,
    question: await scene.claimAsPerson(),
    parent: await scene.resumeAfterTimeout(first),
  };
}

type Family = Awaited<ReturnType<typeof createFamily>>;

const OPERATIONS = Object.entries<(sql: Sql, family: Family) => Promise<unknown>>({
  'a step': (sql, { parent }) => callStep(sql, parent, 'save_step', 'a', 'done'),
  'a spawn': (sql, { parent }) =>
    callStep(sql, parent, 'spawn', 'more', [
      { id: uuidv7(), queue: scene.queue, type: 't', payload: 1, ordering_key: 'child' },
      { id: uuidv7(), queue: scene.queue, type: 'email.send', payload: 1, dedup_key: 'parent' },
    ]),
  'a join': (sql, { parent }) => scene.join(parent, 'continue', sql),
  'a timeout': (sql, { parent }) => scene.ask(parent, sql),
  'a signal by key': (sql) =>
    callRow(sql, 'signal_by_key', {
      autocommit: true,
      queue: scene.queue,
      dedup_key: 'parent',
      name: 'go',
      signal_id: uuidv7(),
      actor: 'ada',
    }),
  'an answer': (sql, { question }) =>
    callRow(sql, 'complete_as_person', { ...question, result: 'yes' }),
  'the end of a child': (sql, { child }) => callRow(sql, 'complete', child),
  'the end of the parent': (sql, { parent }) => callRow(sql, 'complete', parent),
  'a batch': (sql, { parent, child }) =>
    callSql(sql, 'complete_batch', { ...parent, reports: [child, parent] }),
  'a cancellation': (sql, { parent }) =>
    callValue(sql, 'cancel', { job_id: parent.job_id, actor: 'tom' }),
  'a retry': (sql, { dead }) => scene.retry(dead, null, sql),
  'a wake-up': (sql) => sql.query('select leasehold.wake_parents()', []),
});

// Each operation writes an event after its first locks. While the log is locked, the first operation stops there, and the
// second takes the locks that it can get. Then both continue.
test.each(OPERATIONS)(
  '%s deadlocks with no operation that starts in its middle',
  { tags: 'slow' },
  async (_, first) => {
    for (const [name, second] of OPERATIONS) {
      const family = await createFamily();
      const running: Promise<unknown>[] = [];
      const errors: unknown[] = [];
      await scene.inTransaction(async (gate) => {
        await gate.query('lock leasehold.job_events in share mode', []);
        let ended = 0;
        for (const operation of [first, second]) {
          running.push(
            scene
              .inTransaction((sql) => operation(sql, family))
              .catch((error: unknown) => errors.push(error))
              .finally(() => (ended += 1)),
          );
          await scene.untilBlocked(() => running.length - ended);
        }
      });
      await Promise.all(running);
      expect({ name, errors }).toEqual({ name, errors: [] });
    }
  },
);
