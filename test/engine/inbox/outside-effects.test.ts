/** Effects outside the database of a consumer. They cannot be rolled back, so they need a key or their own job. */
import { randomUUID } from 'node:crypto';
import { uuidv7 } from 'uuidv7';
import { afterAll, expect, test } from 'vitest';

import { callSql, callValue } from '../../../shared/database/call-sql.ts';
import { processOnceIn } from '../../../shared/inbox/inbox.ts';
import type { Receipt } from '../../../shared/inbox/inbox.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import { enqueueIn } from '../../support/enqueue-in.ts';
import { claimJob, expireLease, newJob } from '../../support/sql/lease-core.ts';
import { callStep } from '../../support/sql/step-calls.ts';
import { startEffects } from '../../support/effects.ts';
import { useDatabase } from '../../support/fixture.ts';
import type { OpenTransaction } from '../transaction/support/drivers.ts';
import { pgDriver } from '../transaction/support/drivers.ts';

const db = await useDatabase();
const driver = pgDriver(db.pool);
const bank = await startEffects();
afterAll(() => bank.close());

const payment = (): Receipt => ({
  consumer: 'payments',
  sender: 'shop',
  event: { id: randomUUID() },
});

test('S4.6 a consumer that dies between the effect and its commit repeats the effect with the same key', async () => {
  const receipt = payment();
  const pay = (died: boolean) =>
    driver.transact(({ transaction }) =>
      processOnceIn(transaction, receipt, async () => {
        const headers = { 'idempotency-key': receipt.event.id };
        await fetch(bank.url, { method: 'POST', headers });
        if (died) throw new Error('killed');
      }),
    );
  await expect(pay(true)).rejects.toThrow('killed');
  expect(await pay(false)).toMatchObject({ outcome: 'applied' });
  expect(await pay(false)).toEqual({ outcome: 'duplicate' });
  const key = receipt.event.id;
  expect(bank.keys).toEqual([key, key]); // the bank accepts only one
});

test('S4.6 a job that is committed with the event runs once; after a crash, its uncertain effect is checked', async () => {
  const receipt = payment();
  const deliver = () =>
    driver.transact(({ transaction }: OpenTransaction) =>
      processOnceIn(transaction, receipt, async () => {
        const job = newJob({ id: uuidv7(), queue: 'charges', type: 'charge' });
        return await enqueueIn(transaction, [job], { actor: 'payments' });
      }),
    );
  const first = await deliver();
  expect(first).toMatchObject({ outcome: 'applied', value: [{ outcome: 'created' }] });
  expect(await deliver()).toEqual({ outcome: 'duplicate' });

  const attempt = await claimJob(db.sql, 'charges', 'worker-a');
  await callStep(db.sql, attempt, 'save_step', 'charge', 'begun');
  await expireLease(db.pool, attempt.job_id); // the worker died here, so it is unknown if the charge was made
  const next = await claimJob(db.sql, 'charges', 'worker-b');
  const lease = { job_id: next.job_id, owner: next.owner, fencing_token: next.fencing_token };
  expect(await callSql(db.sql, 'load_steps', lease)).toMatchObject([{ state: 'begun' }]);
  await callStep(db.sql, next, 'save_step', 'charge', 'done', '"ch_1"');
  const { job_id: jobId } = next;
  expect(
    (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.steps,
  ).toMatchObject([{ state: 'done' }]);
});
