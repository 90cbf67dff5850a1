import { describe, expect, test } from 'vitest';
import { useDatabase } from '../../../support/fixture.ts';
import { runClaimExperiment } from './claim-experiment.ts';

const db = await useDatabase();

describe('why taking a job uses skip locked: 4 workers, 8 jobs', () => {
  test('S3.1 select, then update: each job runs four times, 24 runs too many', async () => {
    expect(await runClaimExperiment(db.pool, 'select, then update')).toEqual({
      way: 'select, then update',
      executions: Array(8).fill(4),
      duplicates: 24,
      waits: 0,
    });
  });

  test('S3.1 for update: each job runs once, but the workers wait for each other', async () => {
    expect(await runClaimExperiment(db.pool, 'for update')).toEqual({
      way: 'for update',
      executions: Array(8).fill(1),
      duplicates: 0,
      waits: 12,
    });
  });

  test('S3.1 skip locked: each job runs once, and no worker waits', async () => {
    expect(await runClaimExperiment(db.pool, 'skip locked')).toEqual({
      way: 'skip locked',
      executions: Array(8).fill(1),
      duplicates: 0,
      waits: 0,
    });
  });
});
