/** The event log is evidence. Even its owner cannot change it. */
import { beforeEach, describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import { addJob, claimJob, eventTypes } from '../../support/sql/lease-core.ts';
import { userWith } from '../../support/database.ts';
import { useDatabase } from '../../support/fixture.ts';

let jobId: string;

const LOGS = ['leasehold.job_events', 'leasehold.queue_events'];
const db = await useDatabase({ changesSchema: true });
beforeEach(async () => {
  jobId = await addJob(db.sql, { queue: 'kept' });
  await claimJob(db.sql, 'kept');
  await callValue(db.sql, 'set_queue_paused', { queue: 'kept', paused: true, actor: 'maria' });
});

const ROLES = [
  'producer',
  'signaler',
  'worker',
  'consumer',
  'reader',
  'operator',
  'deleter',
  'service',
];
const CHANGES = (table: string): readonly string[] => [
  `update ${table} set actor = 'nobody'`,
  `delete from ${table}`,
  `truncate ${table}`,
];

/** The SQLSTATE of the refusal, or undefined if the statement was executed. */
async function refusalOf(role: string | undefined, text: string): Promise<string | undefined> {
  const client = await db.pool.connect();
  try {
    await client.query('begin');
    if (role !== undefined) await client.query(`set local role ${role}`);
    await client.query(text);
    return undefined;
  } catch (error) {
    return (error as { code: string }).code;
  } finally {
    await client.query('rollback');
    client.release();
  }
}

describe('the event log', () => {
  test.each(ROLES)('S2.5 the role %s cannot update, delete or truncate it', async (role) => {
    const user = await userWith(db.pool, role);
    for (const text of LOGS.flatMap(CHANGES)) {
      expect([text, await refusalOf(user, text)]).toEqual([text, '42501']);
    }
  });

  test('S2.5 its owner, a superuser in this test, cannot change it either', async () => {
    for (const text of LOGS.flatMap(CHANGES)) {
      expect([text, await refusalOf(undefined, text)]).toEqual([text, 'LH003']);
    }
    await expect(db.pool.query('delete from leasehold.queue_events')).rejects.toMatchObject({
      message: 'leasehold.queue_events is append-only: delete rejected',
    });
  });

  test('S2.5 retention never deletes the log of a job that still exists', async () => {
    await callRow(db.sql, 'retain', { limit: 1000, key_hours: 1 });
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed']);
  });
});
