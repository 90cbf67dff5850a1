import { drizzle } from 'drizzle-orm/node-postgres';
import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { runOnce } from '../../../functions/package/testing.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import type { Run } from '../../../shared/handlers/define-job.ts';
import { PermanentError } from '../../../shared/jobs/errors.ts';
import { officialDriver } from '../../cli/sql-endpoint/support/official-driver.ts';
import { createNotes, notes } from './support/notes.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();
await createNotes(db.pool);

const schema = z.object({ to: z.email() });
const TO = { to: 'ada@example.com' };
const sendTips = defineJob({ type: 'email.tips', schema });

const welcome = (run: Run<z.output<typeof schema>>) =>
  defineJob({ type: 'email.welcome', schema, run });

test('returns the result and the added jobs, which do not run', async () => {
  const job = welcome(async ({ payload }, { env, enqueue }) => {
    await enqueue(sendTips, { to: payload.to }, { delay: '3 days' });
    return `${payload.to} with ${String(env['MAIL_KEY'])}`;
  });
  expect(await runOnce(job, TO, { env: { MAIL_KEY: 'test' } })).toEqual({
    result: 'ada@example.com with test',
    enqueued: [{ type: 'email.tips', payload: TO, options: { delayMs: 259_200_000 } }],
  });
});

test('throws what the job throws', async () => {
  const error = new PermanentError('The user is gone.', { code: 'no_such_user' });
  await expect(
    runOnce(
      welcome(() => Promise.reject(error)),
      TO,
    ),
  ).rejects.toBe(error);
});

test('checks payloads as a real `enqueue` does', async () => {
  const job = welcome((_job, { enqueue }) => enqueue(sendTips, { to: 'nobody' }));
  await expect(runOnce(job, { to: 'nobody' })).rejects.toThrow('The payload of "email.welcome"');
  await expect(runOnce(job, TO)).rejects.toThrow('The payload of "email.tips"');
});

test('refuses a job without code', async () => {
  await expect(runOnce(sendTips, TO)).rejects.toThrow('"email.tips" has no `run` function');
});

describe("a job that ends with its own changes uses the test's database", () => {
  test('and a database error that it has caught still fails the job', async () => {
    const job = welcome((_job, { finish }) =>
      finish(drizzle(db.pool), (tx) => tx.execute('select 1 / 0').catch(() => undefined)),
    );
    await expect(runOnce(job, TO)).rejects.toThrow('The transaction was rolled back');
  });

  test('in a transaction', async () => {
    const job = welcome(async (_job, { enqueue, finish }) => {
      await finish(db.pool, async (tx) => {
        await tx.query("insert into notes (note) values ('welcome')");
        await enqueue(sendTips, TO, { tx });
        return 'sent';
      });
    });
    const { result, enqueued } = await runOnce(job, TO);
    expect([result, enqueued.length]).toEqual(['sent', 1]);
    expect(await notes(db.pool)).toEqual(['welcome']);
  });

  test('or in one batch over HTTP', async () => {
    const { sql, close } = await officialDriver(db);
    const job = welcome(async ({ payload }, { finish }) => {
      await finish(sql, [sql`insert into notes (note) values (${payload.to})`], 'sent');
    });
    expect(await runOnce(job, TO)).toMatchObject({ result: 'sent' });
    expect(await notes(db.pool)).toContain(TO.to);
    await close();
  });
});
