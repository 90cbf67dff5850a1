import { z } from 'zod';

import type { JobContext, Middleware, OnError } from '../../shared/handlers/context.ts';
import { defineJob } from '../../shared/handlers/define-job.ts';
import { createRegistry } from '../../shared/handlers/registry.ts';
import { defined } from '../../shared/lib/collections.ts';
import type { Duration } from '../../shared/lib/time.ts';
import type { ReportWithHints } from '../../shared/worker/report.ts';
import type { StepStore, Store } from '../../shared/leases/store.ts';
import { ManualClock } from './manual-clock.ts';
import { RecordingLog } from './recording-log.ts';
import { runAttempt, scriptedStore } from './scripted-attempt.ts';
import type { ClaimedJob, Input, ScriptedRow, Routines } from './scripted-attempt.ts';

export const JOB_ID = '01900000-0000-7000-8000-000000000001';

/** The answers of a fake database. A test can replace each of them. They do not show what the SQL does. */
export interface Script {
  heartbeat: (input: Input<'heartbeat'>) => Promise<ScriptedRow<'heartbeat'>>;
  complete: (input: Input<'complete'>) => Promise<ScriptedRow<'complete'>>;
  fail: (input: Input<'fail'>) => Promise<ScriptedRow<'fail'>>;
  decline: (input: Input<'decline'>) => Promise<ScriptedRow<'fail'>>;
  escalate: (input: Input<'escalate'>) => Promise<ScriptedRow<'escalate'>>;
  snooze: (input: Input<'snooze'>) => Promise<ScriptedRow<'release'>>;
  release: (input: Input<'release'>) => Promise<ScriptedRow<'release'>>;
  pause: () => Promise<ScriptedRow<'fail'>>;
}

export interface ScriptedRun {
  readonly time: ManualClock;
  readonly log: RecordingLog;
  readonly script: Script;
  /** The calls to the fake database, in order. */
  readonly calls: {
    readonly heartbeat: Input<'heartbeat'>[];
    readonly complete: Input<'complete'>[];
    readonly fail: Input<'fail'>[];
    readonly decline: Input<'decline'>[];
    readonly escalate: Input<'escalate'>[];
    readonly snooze: Input<'snooze'>[];
    readonly release: Input<'release'>[];
    readonly pause: object[];
  };
  start(run: (context: JobContext) => unknown, options?: RunOptions): Promise<ReportWithHints>;
}

export interface RunOptions {
  readonly output?: Store['output'];
  readonly job?: Partial<ClaimedJob>;
  readonly leaseSeconds?: number;
  readonly progressEverySeconds?: number;
  readonly timeoutSeconds?: number;
  readonly invocationMs?: number;
  /** Time until the claim was answered, in milliseconds. Default: 0. */
  readonly answerMs?: number;
  readonly schema?: z.ZodType;
  readonly schemaVersions?: readonly number[];
  readonly steps?: StepStore;
  readonly onError?: OnError;
  readonly use?: readonly Middleware[];
}

/**
 * Runs a job of queue `q` and type `t` with a lease of 30 seconds, with a fake database and a clock that the test
 * moves.
 */
export function scriptedRun(): ScriptedRun {
  const time = new ManualClock();
  const log = new RecordingLog();
  const calls: ScriptedRun['calls'] = {
    heartbeat: [],
    complete: [],
    fail: [],
    decline: [],
    escalate: [],
    snooze: [],
    release: [],
    pause: [],
  };
  const script: Script = {
    heartbeat: async ({ leaseSeconds = 30 }) => ({
      outcome: 'held',
      leaseExpiresAt: new Date(time.now() + leaseSeconds * 1000),
      leaseRemainingMs: leaseSeconds * 1000,
      cancelRequested: false,
    }),
    complete: async () => ({ outcome: 'succeeded', moreDue: false }),
    fail: async () => ({ outcome: 'retrying', runAt: new Date(time.now() + 1000), moreDue: false }),
    decline: async () => ({
      outcome: 'scheduled',
      runAt: new Date(time.now() + 5000),
      moreDue: false,
    }),
    escalate: async () => ({ outcome: 'escalated', moreDue: false }),
    release: async () => ({ outcome: 'queued', runAt: new Date(time.now()) }),
    pause: async () => ({ outcome: 'queued', runAt: new Date(0), moreDue: true }),
    snooze: async ({ delayMs }) => ({
      outcome: 'scheduled',
      runAt: new Date(time.now() + delayMs),
    }),
  };
  return {
    time,
    log,
    script,
    calls,
    start: async (run, options = {}) => {
      const handler = defineJob({
        queue: 'q',
        type: 't',
        schema: options.schema ?? z.unknown(),
        run: (_job, context) => run(context),
        ...(options.schemaVersions === undefined ? {} : { schemaVersions: options.schemaVersions }),
        ...defined({
          lease: seconds(options.leaseSeconds),
          progressEvery: seconds(options.progressEverySeconds),
          timeout: seconds(options.timeoutSeconds),
        }),
      });
      const claimSentAt = time.now() - (options.answerMs ?? 0);
      const job = { ...claimedJob(time.now()), ...options.job };
      const names = Object.keys(calls) as (keyof Script)[];
      const recorded = names.map((name) => [
        name,
        (input: never) => {
          calls[name].push(input);
          return script[name](input);
        },
      ]) satisfies [string, Routines[string]][];
      return await runAttempt(
        { clock: time, timer: time.timer, log },
        {
          ...scriptedStore('worker-1', Object.fromEntries(recorded), options.steps),
          ...defined({ output: options.output }),
        },
        createRegistry([handler], { onError: options.onError, runHooks: options.use }).getQueue(
          job.queue,
        ),
        { job, claimSentAt, invocationEndsAt: claimSentAt + (options.invocationMs ?? 900_000) },
      );
    },
  };
}

function claimedJob(now: number): ClaimedJob {
  return {
    jobId: JOB_ID,
    queue: 'q',
    type: 't',
    payload: { secret: 'payload-text' },
    headers: {},
    schemaVersion: 1,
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
  };
}

/** Creates a promise with its resolve and reject functions. */
export function deferred<Value = void>(): PromiseWithResolvers<Value> {
  return Promise.withResolvers<Value>();
}

function seconds(count: number | undefined): Duration | undefined {
  return count === undefined ? undefined : `${count} s`;
}
