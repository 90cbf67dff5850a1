import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import { sendDecision } from '../../../support/sql/decisions.ts';
import type { Decision } from '../../../support/sql/decisions.ts';
import { addEscalatedJob, createEscalatingQueue, holdJob } from '../../../support/sql/escalated.ts';
import {
  addJob,
  claimJob,
  eventTypes,
  snapshot,
  tryClaimAsPerson,
} from '../../../support/sql/lease-core.ts';
import { useDatabase } from '../../../support/fixture.ts';
import type { Fault } from '../../../support/sql-endpoint.ts';

const db = await useDatabase();
const { http } = db;

/** After each of these faults the caller cannot know if its write was committed. */
const FAULTS: readonly Fault[] = [{ kind: 'drop_after_commit' }, { kind: 'drop_before' }];

describe.each(FAULTS)('a repeat after a lost answer ($kind)', (fault) => {
  const queue = `decided ${fault.kind}`;
  const loseAnswerOf = async (routine: string): Promise<void> => {
    const { fired } = http.endpoint.faults.next(fault, {
      match: new RegExp(`leasehold\\.${routine}\\(`),
    });
    await fired;
  };

  test('a question to a person is asked once', async () => {
    const jobId = await addJob(db.sql, { queue: `${queue} asks` });
    const job = await claimJob(db.sql, `${queue} asks`);
    const answerLost = loseAnswerOf('escalate');
    expect((await callRow(http.sql, 'escalate', { ...job, question: 'Which one?' })).outcome).toBe(
      'escalated',
    );
    await answerLost;
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed', 'escalated']);
  });

  test('a person who takes a job gets one lease', async () => {
    const own = `${queue} takes`;
    await createEscalatingQueue(db, own);
    const jobId = await addEscalatedJob(db, { queue: own });
    const other = await addEscalatedJob(db, { queue: own });
    const answerLost = loseAnswerOf('claim_as_person');
    const job = await tryClaimAsPerson(http.sql, {
      owner: 'maria',
      claim_id: uuidv7(),
      queues: [own],
    });
    await answerLost;
    expect(job).toMatchObject({ job_id: jobId, fencing_token: '2' });
    expect((await holdJob(db, other, 'tom')).job_id).toBe(other);
  });

  test.each([
    [{ action: 'complete', result: 1 }, 'succeeded'],
    [{ action: 'send_back', note: 'n' }, 'queued'],
    [{ action: 'cancel', reason: 'r' }, 'cancelled'],
    [{ action: 'release' }, 'escalated'],
  ] as const)('a decision is carried out once: %j', async (decision: Decision, outcome) => {
    const own = `${queue} ${decision.action}`;
    await createEscalatingQueue(db, own);
    const jobId = await addEscalatedJob(db, { queue: own });
    const { owner, fencing_token: fencingToken } = await holdJob(db, jobId);
    const input = { job_id: jobId, owner, fencing_token: fencingToken };
    const answerLost = loseAnswerOf(decision.action.replace('complete', 'complete_as_person'));
    const first = await sendDecision(http.sql, input, decision);
    await answerLost;
    const repeated = decision.action === 'cancel' ? 'already_ended' : outcome;
    expect(first).toBe(fault.kind === 'drop_before' ? outcome : repeated);
    const after = await snapshot(db.pool, jobId);
    expect(await sendDecision(http.sql, input, decision)).toBe(repeated);
    expect(await snapshot(db.pool, jobId)).toBe(after);
  });
});

describe('S2.4 two decisions about one job at the same time', () => {
  test('one decision counts, and the other gets lease_lost', async () => {
    await createEscalatingQueue(db, 'both');
    for (let round = 0; round < 8; round += 1) {
      const jobId = await addEscalatedJob(db, { queue: 'both' });
      const { owner, fencing_token: fencingToken } = await holdJob(db, jobId);
      const lease = { job_id: jobId, owner, fencing_token: fencingToken };
      const outcomes = await Promise.all([
        sendDecision(db.sql, lease, { action: 'complete' }),
        sendDecision(db.sql, lease, { action: 'release' }),
      ]);
      const lost = outcomes.filter((outcome) => outcome === 'lease_lost');
      expect(lost).toHaveLength(1);
      const types = await eventTypes(db.pool, jobId);
      expect(types.filter((type) => type === 'completed' || type === 'released')).toHaveLength(1);
    }
  });
});
