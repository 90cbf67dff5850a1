import { describe, expect, test } from 'vitest';

import { callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { TransientError } from '../../../../shared/jobs/errors.ts';
import { eventTypes, makeDue } from '../../../support/sql/lease-core.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { useScriptedWork, HEARTBEAT_MS } from '../../support/scripted-work.ts';

const scripted = await useScriptedWork();

describe('what a handler passes to other services', () => {
  test('the idempotency key stays the same through all retries, and the fencing token grows', async () => {
    const seen: { key: string; token: string }[] = [];
    scripted.behaviours.set('fails', ({ idempotencyKey, fencingToken }) => {
      seen.push({ key: idempotencyKey, token: fencingToken });
      throw new TransientError('x', { code: 'away' });
    });
    const id = await scripted.enqueue('fails', { max_attempts: 2 });
    await scripted.work();
    await makeDue(scripted.app.database.pool, id);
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
    const time = new ManualClock(Date.now());
    scripted.behaviours.set('waits', async ({ signal }) => {
      expect(
        await callValue(scripted.app.database.sql, 'cancel', { job_id: id, actor: 'maria' }),
      ).toBe('cancel_requested');
      await new Promise<void>((resolve) => {
        signal.addEventListener('abort', () => {
          why = signal.reason;
          resolve();
        });
        void time.advance(HEARTBEAT_MS);
      });
      throw signal.reason as Error;
    });
    const id = await scripted.enqueue('waits');
    const { body } = await scripted.work({ clock: time, timer: time.timer });
    expect(body).toMatchObject({ outcome: 'cancelled' });
    expect(why).toMatchObject({ name: 'AbortError', why: 'cancelled' });
    expect(await scripted.job(id)).toMatchObject({ state: 'cancelled' });
    expect(await eventTypes(scripted.app.database.pool, id)).toEqual([
      'created',
      'claimed',
      'cancel_requested',
      'heartbeat',
      'failed',
      'cancelled',
    ]);
  });
});
