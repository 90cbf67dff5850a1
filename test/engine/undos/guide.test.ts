/** The trip of the guide, as the page prints it, on a real database. */
import { stripTypeScriptTypes } from 'node:module';
import { runInThisContext } from 'node:vm';
import { expect, test } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import type { Job } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';

const sample =
  samplesOf({ text: readIfPresent('docs/guides/sagas.md') ?? '' }, 'ts')[0]?.text ?? '';
const app = await useApp();

test('the handler has no try', () => {
  const handler = sample.slice(sample.lastIndexOf('  run: async'));
  expect(handler).toMatch(/'flight'[^]*'hotel'[^]*'charge'[^]*'ticket'/);
  expect(handler).not.toMatch(/\btry\b/);
});

test('a charge without a response is found and refunded, and a retry books the whole trip', async () => {
  const ledger: string[] = [];
  const effects = new Map<string, { id: string }>();
  const book = (id: string, _trip: unknown, key: string) => {
    if (!effects.has(key)) ledger.push(`+${id}`);
    return effects.set(key, { id }).get(key);
  };
  const find = (key: string) => effects.get(key);
  const cancel = (id: string) => void ledger.push(`-${id}`);
  const charge = (trip: unknown, { idempotencyKey }: { idempotencyKey: string }) => {
    const made = book('charge', trip, idempotencyKey);
    if (!ledger.includes('-flight')) throw new Error('No response.');
    return made;
  };
  const define = runInThisContext(
    `({ defineJob, z, agency, bank }) => { ${stripTypeScriptTypes(sample).replaceAll(/^import .*/gm, '')}; return [bookTrip, unbook, refund]; }`,
  ) as (names: object) => [Job, Job, Job];
  const list = define({
    defineJob,
    z,
    agency: { book, find, cancel },
    bank: { charge, find, refund: cancel },
  });
  const jobs = leasehold({ ...NO_GRACE, database: app.database.pool, logger: app.log, jobs: list });

  const trip = await jobs.enqueue(list[0], { tripId: '1' }, { maxAttempts: 1 });
  await jobs.runDue();
  await advanceAllClocks(app.database.pool, '61 s');
  await jobs.runDue();
  await jobs.retry(trip);
  await jobs.runDue();
  expect(ledger.join(' ')).toBe(
    '+flight +hotel +charge -charge -hotel -flight +flight +hotel +charge +ticket',
  );
});
