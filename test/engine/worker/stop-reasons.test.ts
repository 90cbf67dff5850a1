/** Every reason to stop a handler, against every way in which it can then end. The store only records, so that time can be faked. */
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';

import { Escalate, PermanentError, Snooze } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import type { StopReason } from '../../../shared/jobs/errors.ts';
import { HANDLER_GRACE_MS } from '../../../shared/lib/limits.ts';
import { webClock, webTimer } from '../../../shared/lib/web-ports.ts';
import { Attempt } from '../../../shared/worker/attempt.ts';
import type { ClaimedJob, Heartbeat, Store } from '../../../shared/leases/store.ts';
import { RecordingLog } from '../../support/recording-log.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

const never = (): Promise<never> => new Promise(() => undefined);
const HELD = { outcome: 'held', lease_remaining_ms: '30000', cancel_requested: false } as Heartbeat;

interface Cause {
  readonly heartbeat?: Store['heartbeat'];
  readonly progressEvery?: '1 s';
  readonly interrupts?: true;
  /** The routine of the report, and the code of its error. */
  readonly reports: string[];
}

const CAUSES: Record<StopReason, Cause> = {
  run_deadline_exceeded: { reports: ['fail run_deadline_exceeded'] },
  no_progress: { progressEvery: '1 s', reports: ['fail no_progress'] },
  lease_expired: { heartbeat: never, reports: ['fail lease_expired'] },
  lease_lost: { heartbeat: async () => ({ ...HELD, outcome: 'lease_lost' }), reports: [] },
  cancelled: {
    heartbeat: async () => ({ ...HELD, cancel_requested: true }),
    reports: ['fail cancelled'],
  },
  shutdown: { interrupts: true, reports: ['release'] },
};

const ENDS: Record<string, () => unknown> = {
  returns: () => '14 of 40 rows',
  throws: () => Promise.reject(new Error('Aborted.')),
  'throws for good': () => Promise.reject(new PermanentError('Aborted.', { code: 'aborted' })),
  snoozes: () => Promise.reject(new Snooze('1 min')),
  'asks a person': () => Promise.reject(new Escalate('And now?')),
  'hangs, and throws much later': () =>
    webTimer.sleep(60_000).then(() => Promise.reject(new Error('Late.'))),
};

async function runAttempt(
  { heartbeat = async () => HELD, progressEvery, interrupts }: Partial<Cause>,
  run: (ctx: JobContext) => unknown,
) {
  const seen = { reports: [] as string[], errors: 0, minDelayMs: undefined as unknown };
  const report = async (
    name: string,
    sent: { error?: { code: string }; min_delay_ms?: number },
  ) => {
    seen.reports.push(`${name} ${sent.error?.code ?? ''}`.trim());
    seen.minDelayMs = sent.min_delay_ms;
    return { outcome: 'retrying' } as const;
  };
  const ports = { clock: webClock, timer: webTimer, log: new RecordingLog(), fetch: never };
  const attempt = new Attempt(
    {
      ...ports,
      deadline: Infinity,
      stepBudget: { left: Infinity },
      stopping: new AbortController().signal,
    },
    {
      job: {
        payload: null,
        schema_version: 1,
        lease_seconds: 30,
        lease_remaining_ms: '30000',
        run_remaining_ms: '120000',
      } as ClaimedJob,
      definition: {
        type: 'copy',
        ...(progressEvery && { progressEvery }),
        run: (_job, ctx) => run(ctx),
      },
      queue: { hooks: { onError: () => void (seen.errors += 1) } },
      store: { heartbeat, report } as unknown as Store,
      complete: () => report('complete', {}),
      claimSentAt: webClock.now(),
    },
  );
  const ended = attempt.run();
  if (interrupts) webTimer.after(1000, () => attempt.interrupt());
  await vi.advanceTimersByTimeAsync(300_000);
  await ended;
  return seen;
}

describe.each(Object.entries(CAUSES))('after the signal for %s', (reason, cause) => {
  test.each(Object.entries(ENDS))('a handler that %s has not succeeded', async (how, end) => {
    const seen = await runAttempt(cause, ({ signal }) =>
      new Promise((resolve) => signal.addEventListener('abort', resolve)).then(end),
    );
    const hasFailed = !['lease_lost', 'cancelled', 'shutdown'].includes(reason);
    const minDelayMs = how.startsWith('hangs') ? HANDLER_GRACE_MS : undefined;
    expect(seen).toMatchObject({
      reports: cause.reports,
      ...(hasFailed && { errors: 1, minDelayMs }),
    });
  });
});

test.each<[string, (count: number) => Promise<unknown>]>([
  ['two of three heartbeats get no response', async (count) => count % 3 > 0 && (await never())],
  ['each heartbeat takes 12 s', () => webTimer.sleep(12_000)],
])('a job keeps its lease if %s', async (_, delay) => {
  let count = 0;
  const heartbeat = () => delay((count += 1)).then(() => HELD);
  const seen = await runAttempt({ heartbeat }, ({ signal }) => webTimer.sleep(100_000, signal));
  expect(seen.reports).toEqual(['complete']);
});
