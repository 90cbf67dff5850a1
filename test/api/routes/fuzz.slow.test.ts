import { expect, test } from 'vitest';

import { useDatabase } from '../../support/fixture.ts';
import { fuzz } from '../support/fuzz.ts';
import { SEED } from '../../support/conditions.ts';

/** `npm run prove -- fuzz` sends ten times as many. */
const REQUESTS = 2000;
const TIMEOUT_MS = 180_000;

const database = await useDatabase();

test(
  'invalid requests to all routes never cause a 5xx or a hang, and store nothing',
  { timeout: TIMEOUT_MS },
  async () => {
    const { statuses, fault } = await fuzz({
      sql: database.http.sql,
      pool: database.pool,
      seed: SEED,
      requests: REQUESTS,
    });
    expect(fault).toBeUndefined();
    // The requests cause every kind of answer.
    for (const status of [200, 201, 400, 401, 403, 404, 405, 409, 415]) {
      expect(statuses.get(status) ?? 0, `answers with status ${status}`).toBeGreaterThan(0);
    }
  },
);
