/** When a handler that goes on after its suspension is resumed, and with which idle timeout. */
import { expect, test } from 'vitest';

import { LateCode } from '../../../shared/steps/late-code.ts';
import { ManualClock, settle } from '../../support/manual-clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const USUAL = { lateMs: 1500, idleMs: 0, hasProgress: false, why: '', hasRead: true };

test.each<[string, Partial<typeof USUAL>, number | string]>([
  ['gets over twice its delay', {}, 4000],
  ['gets more time with each try', { idleMs: 5000 }, 6000],
  ['stalls beyond half an attempt', { idleMs: 5001 }, 'stalled'],
  ['starts afresh after progress', { idleMs: 5001, hasProgress: true }, 4000],
  ['gets ten tries if it is brief', { idleMs: 10_000, lateMs: 10 }, 11_000],
  ['stalls if it may have reacted to its signal', { why: 'interrupted' }, 'stalled'],
  ['resumes if it has not read its signal', { why: 'interrupted', hasRead: false }, 4000],
])('late code %s', async (_rule, fields, expected) => {
  const { lateMs, why, hasRead, ...journal } = { ...USUAL, ...fields };
  const clock = new ManualClock();
  const seen: unknown[] = [];
  const lateCode = {
    graceMs: 1000,
    keepAlive: () => undefined,
    resume: (_lease: unknown, idleMs: number) => seen.push(idleMs),
    recordStall: () => Promise.resolve(seen.push('stalled')),
  };
  const input = {
    clock,
    timer: clock.timer,
    log: new RecordingLog(),
    store: { lateCode },
    signal: { reason: { why } },
    hasReadSignal: () => hasRead,
    startedAt: 0,
    deadlineAt: 10_000,
  };
  const late = new LateCode(input as never, journal as never, lateMs);
  late.note({ call: 'a' });
  // The time of the report must not count.
  clock.jump(700);
  late.watch(1000, () => undefined);
  await settle();
  expect(seen).toEqual([expected]);
});
