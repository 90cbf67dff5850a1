import { expect, test } from 'vitest';

import { hasPeer } from '../../support/peers.ts';
import { LONG, runSchemathesis } from './support/python.ts';

test.runIf(hasPeer('clients'))(
  'Schemathesis finds no server error, and no response outside the OpenAPI document',
  LONG,
  async () => {
    const report = await runSchemathesis('--phases fuzzing --max-examples 20 --no-shrink');
    expect(report).toMatch(/\d{4,} generated, \d{4,} passed/);
  },
);
