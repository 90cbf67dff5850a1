import * as fc from 'fast-check';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { createTestDatabase, type OwnDatabase } from '../../support/database.ts';
import { replay } from './event-replay.ts';
import { runSequence } from './run-sequence.ts';
import { steps } from './steps.ts';

let db: OwnDatabase;
beforeAll(async () => {
  db = await createTestDatabase({ clock: 'real' });
});
afterAll(() => db.drop());

const SEQUENCES = 200;

describe('the job model', () => {
  test(`${SEQUENCES} random sequences of steps give the same result in the database, in a small model and in the event log`, async () => {
    let runs = 0;
    // A failure prints its seed and path. Add them to the options below to repeat it.
    await fc.assert(
      fc.property(steps, fc.constantFrom(null, 2, 3), async (sequence, escalateAfter) => {
        await runSequence(db.pool, db.sql, sequence, escalateAfter);
        runs += 1;
      }),
      { numRuns: SEQUENCES },
    );
    expect(runs).toBe(SEQUENCES);
  }, 300_000);

  test('the replay refuses impossible logs', () => {
    const event = (type: string, token: number | null = null) => ({
      type,
      fencing_token: token === null ? null : String(token),
    });
    const created = event('created');
    expect(replay([created, event('claimed', 1), event('completed', 1)])).toMatchObject({
      state: 'succeeded',
      token: 1,
    });
    for (const impossible of [
      [event('claimed', 1)],
      [created, event('completed', 0)],
      [created, event('claimed', 1), event('claimed', 2)],
      [created, event('claimed', 1), event('failed', 1), event('claimed', 1)],
      [created, event('claimed', 1), event('completed', 1), event('claimed', 2)],
      [created, event('retried', 0)],
      [created, event('escalated', 0), event('claimed', 1)],
      [created, event('claimed', 1), event('escalated', 2)],
      [created, event('escalated', 0), { ...event('completed', 0), lane: 'human' }],
    ]) {
      expect(() => replay(impossible)).toThrow(/cannot follow/);
    }
  });
});
