import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';

import { callSql, callValue } from '../../../shared/database/call-sql.ts';
import { TransientError } from '../../../shared/jobs/errors.ts';
import { createScriptedWork } from '../support/scripted-work.ts';
import type { ScriptedWork } from '../support/scripted-work.ts';

let scripted: ScriptedWork;
beforeAll(async () => {
  scripted = await createScriptedWork();
});
afterAll(() => scripted.app.close());
beforeEach(() => scripted.reset());

async function makeDue(): Promise<void> {
  await scripted.app.database.pool.query(
    'update leasehold.job_state set run_at = clock_timestamp()',
  );
}

async function eventTypes(id: string): Promise<string[]> {
  const { rows } = await scripted.app.database.pool.query<{ type: string }>(
    'select type from leasehold.job_events where job_id = $1 order by id',
    [id],
  );
  return rows.map(({ type }) => type);
}

describe('what a handler passes to other services', () => {
  test('B.4 the idempotency key stays the same through all retries, and the fencing token grows', async () => {
    const seen: { key: string; token: string }[] = [];
    scripted.behaviours.set('fails', ({ idempotencyKey, fencingToken }) => {
      seen.push({ key: idempotencyKey, token: fencingToken });
      throw new TransientError('away', 'x');
    });
    const id = await scripted.enqueue('fails', { max_attempts: 2 });
    await scripted.work();
    await makeDue();
    await scripted.work();
    await callSql(scripted.app.database.sql, 'retry', {
      job_ids: [id],
      reason: 'again',
      actor: 'maria',
    });
    await scripted.work();
    expect(seen).toEqual([
      { key: id, token: '1' },
      { key: id, token: '2' },
      { key: id, token: '3' },
    ]);
  });
});

describe('cancelling a running job', () => {
  test('before a heartbeat: the handler gets the signal, and the job ends as cancelled', async () => {
    let why: unknown;
    scripted.behaviours.set('waits', async ({ signal }) => {
      expect(
        await callValue(scripted.app.database.sql, 'cancel', { job_id: id, actor: 'maria' }),
      ).toBe('cancel_requested');
      await new Promise<void>((resolve) => {
        signal.addEventListener('abort', () => {
          why = signal.reason;
          resolve();
        });
      });
      throw signal.reason as Error;
    });
    const id = await scripted.enqueue('waits');
    expect((await scripted.work()).body).toMatchObject({ outcome: 'cancelled' });
    expect(why).toMatchObject({ name: 'AbortError', why: 'cancelled' });
    expect(await scripted.job(id)).toMatchObject({ state: 'cancelled' });
    expect(await eventTypes(id)).toEqual([
      'created',
      'claimed',
      'cancel_requested',
      'heartbeat',
      'failed',
      'cancelled',
    ]);
  });
});
