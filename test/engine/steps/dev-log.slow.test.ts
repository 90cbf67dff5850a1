/** What a developer reads in the terminal, with the variables that `leasehold dev` gives the app. */
import { setTimeout } from 'node:timers/promises';
import { expect, onTestFinished, test, vi } from 'vitest';
import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase({ clock: 'running' });
const POLLING = { timeout: 20_000 };
const ADVICE = '\n  Anything else that you await during a wait must be inside a step.';

test('under leasehold dev, late code and a stalled branch are printed as text, with advice', async () => {
  vi.stubEnv('LEASEHOLD_DEV', '1');
  vi.stubEnv('DATABASE_URL', 'postgres://app:secret@127.0.0.1:1/app');
  const lines: string[] = [];
  for (const level of ['warn', 'error'] as const) {
    const spy = vi.spyOn(console, level).mockImplementation((line: string) => {
      if (/handler_late|branch_stalled/.test(line)) lines.push(line);
    });
    onTestFinished(() => spy.mockRestore());
  }
  const { promise: lookup, resolve: respond } = Promise.withResolvers<void>();
  const late = defineJob({
    type: 'offer.late',
    run: (_job, ctx) =>
      Promise.all([ctx.sleep('pause', '1 day'), lookup.then(() => ctx.step('mail', () => 1))]),
  });
  const stalled = defineJob({
    type: 'offer.stalled',
    run: (_job, ctx) =>
      Promise.all([ctx.sleep('pause', '1 day'), setTimeout(60_000, null, { signal: ctx.signal })]),
  });
  const jobs = leasehold({ jobs: [late, stalled], database: db.pool, suspendGrace: '100 ms' });
  const running = await jobs.start();
  onTestFinished(() => running.stop());

  const { id } = await jobs.enqueue(late);
  const countWaits = async () =>
    (await db.pool.query(`select from leasehold.steps where state = 'open'`)).rowCount;
  await expect.poll(countWaits, POLLING).toBe(1);
  respond();
  await expect.poll(() => lines, POLLING).toHaveLength(1);
  await jobs.enqueue(stalled);
  await expect.poll(() => lines, POLLING).toHaveLength(2);

  expect(lines[0]).toMatch(/^leasehold warn: handler_late call="mail" .*type="offer.late"/);
  expect(lines[0]).toContain(id);
  expect(lines[1]).toMatch(/^leasehold error: branch_stalled .*type="offer.stalled"/);
  for (const line of lines) expect(line).toContain(ADVICE);
});
