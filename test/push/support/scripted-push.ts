import type { Outbound } from '../../../shared/lib/ports.ts';
import { Secret } from '../../../shared/lib/secret.ts';
import type { PushTargetPolicy } from '../../../shared/lib/targets.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import { createPushJob } from '../../../shared/worker/push.ts';
import type { RunOutcome } from '../../../shared/worker/report.ts';
import { ManualClock } from '../../unit/support/manual-clock.ts';
import { RecordingLog } from '../../unit/support/recording-log.ts';
import { runAttempt, scriptedStore } from '../../unit/support/scripted-attempt.ts';
import type {
  AttemptTimes,
  ClaimedJob,
  Input,
  Outcome,
} from '../../unit/support/scripted-attempt.ts';

export const PUSH_KEY = `whsec_${btoa('the push key of these tests, v1.')}`;
export const SECOND_PUSH_KEY = `whsec_${btoa('the push key of these tests, v2.')}`;

/** One push with a scripted network and a test clock. */
export interface ScriptedPush {
  readonly time: ManualClock;
  readonly log: RecordingLog;
  readonly requests: Request[];
  /** Resolves when the first request was sent. Signing takes a moment that no test clock controls. */
  readonly sent: Promise<void>;
  readonly completed: Input<'complete'>[];
  readonly failed: Input<'fail'>[];
  readonly beats: Input<'heartbeat'>[];
  readonly recorded: boolean[];
  /** The network and the receiver. A test can replace them. */
  readonly script: {
    fetch: Outbound['fetch'];
    lookup: Outbound['lookup'] | undefined;
    heartbeat: () => Promise<Outcome<'heartbeat'>>;
  };
  start(
    input?: Partial<AttemptTimes & { targetUrl: string; leaseSeconds: number }>,
    policy?: PushTargetPolicy,
    keys?: readonly string[],
  ): Promise<RunOutcome>;
}

export function scriptedPush(): ScriptedPush {
  const time = new ManualClock();
  const log = new RecordingLog();
  const first = Promise.withResolvers<void>();
  const push: ScriptedPush = {
    time,
    log,
    requests: [],
    sent: first.promise,
    completed: [],
    failed: [],
    beats: [],
    recorded: [],
    script: {
      fetch: async () => new Response('done'),
      lookup: undefined,
      heartbeat: async () => ({
        outcome: 'held',
        leaseExpiresAt: new Date(time.now() + 30_000),
        leaseRemainingMs: 30_000,
        cancelRequested: false,
      }),
    },
    start: async (input = {}, policy = { allowHttp: false }, keys = [PUSH_KEY]) => {
      const { lookup } = push.script;
      const {
        targetUrl: url = 'https://hooks.example.com/in?key=secret-in-url',
        leaseSeconds = 120,
      } = input;
      const ports = { clock: time, timer: time.timer, log };
      const store = scriptedStore('push/hooks', {
        heartbeat: async (beat: Input<'heartbeat'>) => {
          push.beats.push(beat);
          return await push.script.heartbeat();
        },
        complete: async (report: Input<'complete'>) => {
          push.completed.push(report);
          return { outcome: 'succeeded' };
        },
        fail: async (report: Input<'fail'>) => {
          push.failed.push(report);
          return { outcome: 'pending', runAt: new Date(time.now()) };
        },
      });
      const job = createPushJob({
        ...ports,
        store,
        keys: keys.map((key) => new Secret(key)),
        policy,
        outbound: {
          fetch: async (request, options) => {
            push.requests.push(request);
            first.resolve();
            return await push.script.fetch(request, options);
          },
          ...(lookup === undefined ? {} : { lookup }),
        },
        getTarget: () => ({ url, leaseSeconds }),
        recordPush: async (ok) => void push.recorded.push(ok),
      });
      const now = time.now();
      const times = { job: claimedJob(now), claimSentAt: now, invocationEndsAt: now + 30_000 };
      return await runAttempt(
        ports,
        store,
        { find: () => job, isPushed: true },
        { ...times, ...input },
      );
    },
  };
  return push;
}

export function claimedJob(now: number, changes: Partial<ClaimedJob> = {}): ClaimedJob {
  return {
    jobId: webIds.uuidv7(),
    queue: 'hooks',
    type: 'order.paid',
    payload: { secret: 'payload-text' },
    headers: {},
    schemaVersion: 2,
    priority: 'normal',
    fencingToken: '7',
    attempt: 2,
    maxAttempts: 5,
    leaseSeconds: 30,
    leaseExpiresAt: new Date(now + 30_000),
    leaseRemainingMs: 30_000,
    runDeadlineAt: new Date(now + 900_000),
    runRemainingMs: 900_000,
    createdAt: new Date(now - 1000),
    orderingKey: null,
    manualRetries: 0,
    note: null,
    ...changes,
  };
}
