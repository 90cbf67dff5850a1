import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();

describe('leasehold.acknowledge_events rejects invalid results', () => {
  const error = { code: 'x', message: 'X.' };
  const id = uuidv7();
  test.each([
    ['results', {}],
    ['results', Array.from({ length: 501 }, () => ({ id, outcome: 'published' }))],
    ['results[0]', [null]],
    ['results[0]', [{ id: 'x', outcome: 'published' }]],
    ['results[0].outcome', [{ id, outcome: 'sent' }]],
    ['results[1].outcome', [{ id, outcome: 'published' }, { id }]],
    ['results[0].attempt', [{ id, outcome: 'failed', error }]],
    ['results[0].attempt', [{ id, outcome: 'sending' }]],
    [
      'results[0].retry_after_ms',
      [{ id, outcome: 'failed', attempt: 1, error, retry_after_ms: 'soon' }],
    ],
  ])('names the field: %s %#', async (path, results) => {
    await expect(
      db.pool.query(`select leasehold.acknowledge_events(0::smallint, 'relay', 1, $1)`, [
        JSON.stringify(results),
      ]),
    ).rejects.toMatchObject({
      code: 'LH001',
      message: expect.stringContaining(`${path}: `) as string,
    });
  });
});
