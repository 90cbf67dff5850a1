/**
 * Steps let a job outlive the invocation that runs it. Nothing of a running handler is saved, only the results of its steps.
 * Each attempt runs the handler from its start, and a step that is on record returns its result without running.
 *
 *     const paid = await ctx.step('charge', charge); // attempt 1 runs it and stores the result; attempt 2 reads that
 *     await ctx.sleep('cool off', '1 day'); // attempt 1 ends here and frees its lease; attempt 2 passes through
 *     await ctx.step('ship', () => ship(paid)); // attempt 2 runs it
 *
 * Here, an attempt is one run of the handler. A wait spends none of the job's `maxAttempts`.
 *
 * The table `steps` has one row for each name of a job. There are four kinds of work, each with its SQL routine:
 * - A step runs a function (`runStep`, `save_step`). A crash before its result is stored runs it again, unless it has a `check`.
 * - A wait (`sleep`, `waitFor`, `askPerson`, `join`) suspends the job until it is over (`runWait`, `wait`).
 * - `spawn` adds child jobs.
 * - A loop stores only the value of its next round, and deletes the steps of the last (`runLoop`, `next_round`).
 *
 * All but loops go through `once`, which is the place to start reading. It uses two objects of the attempt:
 * - `journal.ts` reads and writes the rows.
 * - `gate.ts` decides what the handler gets to see, and ends the attempt when the job must wait, pause or retry.
 *
 * `api.ts` has the HTTP calls that reach a job from outside, such as a signal. Users read the comments of the types below.
 */
import type { JobRequest, Returned } from '../jobs/enqueue.ts';
import { AskPerson, millisecondsUntil } from '../jobs/errors.ts';
import { addThrough } from '../jobs/middleware.ts';
import type { Chain } from '../jobs/middleware.ts';
import { isKind, LeaseholdError } from '../lib/errors.ts';
import { safeText } from '../lib/json.ts';
import { MAX_NOTE_CHARS } from '../lib/limits.ts';
import type { Clock, Logger, Timer } from '../lib/ports.ts';
import type { StandardSchema } from '../lib/standard-schema.ts';
import type { Duration } from '../lib/time.ts';
import type { Stored } from '../lib/values.ts';
import type { SignalUrlOptions } from '../output/tokens.ts';
import { thrownEnding } from '../worker/ending.ts';
import type { LoadedStep, StepRecord, Wait } from '../worker/store.ts';
import { errorDetails, isRecorded, misuse, recordedError, StepNotDone } from './errors.ts';
import type { ErrorRecord } from './errors.ts';
import type { StepGate } from './gate.ts';
import { parseResult, toStepResult } from './journal.ts';
import type { StepJournal } from './journal.ts';

/**
 * Work that survives the end of a function. After each wait or crash, the handler runs again from its start, and finished
 * steps return their stored results.
 *
 * - Code outside a step may run again.
 * - A name means the same work for as long as the job lives. Use it only once (`duplicate_step`), and for one kind of step
 *   (`step_changed`). Names have up to 500 characters.
 * - Await every step. Steps may run in parallel, but not inside each other or in `Promise.race`, and a wait stands alone
 *   (`not_awaited`).
 * - Hold nothing across a wait: `finally` does not run, and `signal` fires.
 */
export interface Steps<Context> {
  /**
   * Runs a function and stores its result, of at most 1 MiB (see `Stored`). An error ends the attempt, and your code cannot catch it.
   * Only a `PermanentError`, or the error of the last of `attempts`, is stored and then thrown as a `PermanentError`. It keeps
   * its `name`, its `code` and its own fields. `instanceof` works only for subclasses of `PermanentError`.
   *
   * @example
   * const paid = await ctx.step('charge', (step) => bank.charge(order, step.idempotencyKey), {
   *   check: (step) => bank.find(step.idempotencyKey),
   * });
   */
  readonly step: <Result, Output = Stored<Result>>(
    name: string,
    run: (step: StepContext) => Result | PromiseLike<Result>,
    options?: StepOptions<NoInfer<Result>, Output>,
  ) => Promise<NoInfer<Output>>;
  /** Waits for a duration or until a date, up to ten years. A time in the past means now. Meanwhile, the job has no lease and uses no function. */
  readonly sleep: (name: string, time: Duration | Date) => Promise<void>;
  /**
   * Waits for a signal, which may also have come earlier. Returns null when `timeout` is over.
   *
   * @example const reply = await ctx.waitFor('reply', { signals: ['accepted', 'declined'], timeout: '7 days' });
   */
  readonly waitFor: <const Name extends string = string>(
    name: string,
    options?: {
      /** 1 to 20 names. Default: the name of the step. */
      readonly signals?: readonly Name[];
      readonly timeout?: Duration | Date;
    },
  ) => Promise<ReceivedSignal<Name> | null>;
  /**
   * Returns a URL that answers the `waitFor` with this name, for a mail or the callback of another service. A POST sends the
   * signal, with its body of up to 64 KiB as the payload. A GET shows a button. Only the first answer to a wait counts.
   *
   * Whoever has the URL can answer, so keep it out of logs and results. It needs `LEASEHOLD_URL` and `LEASEHOLD_AUTH_SECRET`.
   *
   * @throws {LeaseholdError} `config_invalid` if one of them is missing
   * @example
   * await ctx.step('ask', async () => void (await mail(boss, await ctx.signalUrl('approved'))));
   * const approval = await ctx.waitFor('approved', { timeout: '7 days' });
   */
  readonly signalUrl: (name: string, options?: SignalUrlOptions) => Promise<string>;
  /**
   * Shows a question on the board, and waits for the answer. Returns null when `timeout` is over, or if the question is
   * cancelled.
   *
   * @example const verdict = await ctx.askPerson('discount', '10 % for Ada?', { choices: ['yes', 'no'] });
   */
  readonly askPerson: <const Choice extends string = never>(
    name: string,
    question: string,
    options?: {
      /** The only answers that a person can give, 1 to 20. Default: any JSON. */
      readonly choices?: readonly Choice[];
      readonly timeout?: Duration | Date;
    },
  ) => Promise<PersonAnswer<[Choice] extends [never] ? unknown : Choice> | null>;
  /**
   * Adds up to 100,000 child jobs, exactly once, and returns their ids. The limits of `enqueueAll` hold.
   *
   * @example await ctx.spawn('mails', users.map((user) => sendWelcome.job({ to: user.email })));
   */
  readonly spawn: (name: string, jobs: readonly JobRequest[]) => Promise<string[]>;
  /**
   * Waits for the children of the `spawn` with this name, and returns them in their order, with all results: up to 256 MiB together.
   * For a child that was a duplicate or was replaced, it waits for the other job.
   *
   * @throws {PermanentError} with the field `childId`, and the code `child_failed` (see `onDeadChild`), `result_not_stored` if a child
   *   could not store its result, or `join_cycle` if a duplicate is this job or one that waits for it
   * @example const reports = await ctx.join<typeof buildReport>('reports');
   */
  readonly join: <J = unknown>(
    name: string,
    options?: JoinOptions,
  ) => Promise<EndedChild<Exclude<Stored<Returned<J>>, undefined>>[]>;
  /**
   * Runs any number of rounds. Each returns the value with which the next one starts, or undefined to end the loop. Steps
   * of the round's own context belong to that round, and are deleted with its end.
   *
   * @example await ctx.loop('copy', 0, async (at) => ((await copy(at, 500)) ? at + 500 : undefined));
   */
  readonly loop: <Value>(
    name: string,
    first: Value,
    round: (value: Value, context: Context) => Promise<Value | undefined> | Value | undefined,
  ) => Promise<void>;
}

/** What the function of a step gets. */
export interface StepContext {
  /** The name as it is stored. Inside a loop, it includes the round. */
  readonly name: string;
  /** The same each time this step of this job runs, also after a retry by a person. */
  readonly idempotencyKey: string;
  /** The signal of the handler. */
  readonly signal: AbortSignal;
  /** Like those of the handler. But they also know their step while others run in parallel. */
  readonly stream: Stream;
  readonly log: Logger;
}

/**
 * Adds to a stream of the job, and returns at once. Readers join the texts that have no `name`. With a name, they get a list of
 * its values: any JSON up to 256 KiB each. A job keeps 4 MiB; readers are told if more was dropped. If a step or an attempt runs
 * again, readers drop what it has written before.
 *
 * @example
 * ctx.stream('Hello ');
 * ctx.stream({ title, url }, 'sources');
 */
export interface Stream {
  (text: string): void;
  (value: unknown, name: string): void;
}

export type SignalUrlPort = (
  claims: { readonly job: string; readonly step: string; readonly signal: string },
  expiresIn: Duration | undefined,
) => Promise<string>;

export interface StepOptions<Result, Output> {
  /**
   * For a step that must not run twice. If it began earlier and its outcome is unknown, this function asks the other service. It
   * returns the result, or null or undefined if nothing has happened. With `'person'`, the job needs a person instead.
   */
  readonly check?: 'person' | ((step: StepContext) => Found<Result> | PromiseLike<Found<Result>>);
  /** After this many errors, the step has failed, and your code can catch that. The job needs at least as many attempts. */
  readonly attempts?: number;
  /** Checks the stored result. If it does not fit, the job needs a person. */
  readonly schema?: StandardSchema<unknown, Output>;
}

type Found<Result> = ([Result] extends [void] ? true : Result) | null | undefined;

export interface ReceivedSignal<Name extends string = string> {
  readonly signal: Name;
  readonly payload: unknown;
  /** Who sent it: the subject of the token or the name from `access`; `'app'` for `jobs.sendSignal`; in SQL, `p_actor`. */
  readonly by: string;
  /** When it was sent, in ISO 8601. */
  readonly at: string;
}

export interface PersonAnswer<Answer = unknown> {
  readonly answer: Answer;
  /** The person who answered. */
  readonly by: string;
}

export interface JoinOptions {
  /**
   * What a dead child means. `'continue'` (default): it has ended. `'fail'`: `join` throws a `PermanentError` with the code
   * `child_failed` at once, also for a cancelled child. `'wait'`: wait until a person retries or discards it.
   */
  readonly onDeadChild?: 'continue' | 'fail' | 'wait';
}

export interface EndedChild<Result = unknown> {
  /** As `spawn` has returned it. */
  readonly id: string;
  readonly state: 'succeeded' | 'dead' | 'cancelled';
  /** Null if it has none. */
  readonly result: Result | null;
  /** Why a dead child has failed. */
  readonly error: { readonly code: string; readonly message: string } | null;
}

/** `woken`: the job is due now. `buffered`: a later wait will find the signal. `ended`: the job has succeeded or was cancelled. */
export type SignalOutcome = 'woken' | 'buffered' | 'ended' | 'not_found';

/** What the steps of one attempt share. */
export interface StepScope {
  readonly gate: StepGate;
  readonly journal: StepJournal;
  readonly clock: Clock;
  readonly timer: Timer;
  /** The signal of the handler. */
  readonly signal: AbortSignal;
  readonly jobId: string;
  readonly enqueueHooks?: Chain;
  readonly createSignalUrl?: SignalUrlPort | undefined;
  /** Returns what writes output in the name of a step. */
  readonly getOutput: (step: string) => Pick<StepContext, 'stream' | 'log'>;
}

/**
 * Creates the step functions for the context of a handler, or for that of a round.
 *
 * @param toRoundContext returns the context of a round, which has these step functions instead of the handler's
 * @param prefix `<loop>/<round>/` for the steps of a round
 */
export function createSteps<Context>(
  scope: StepScope,
  toRoundContext: (steps: Steps<Context>) => Context,
  prefix = '',
): Steps<Context> {
  const { gate, journal, signal, jobId } = scope;
  // In a stored name, slashes separate loops, rounds and steps.
  const toFullName = (name: string): string => prefix + name.toWellFormed().replaceAll('/', '%2F');
  return {
    step: (shortName, run, options) => {
      const name = toFullName(shortName);
      const idempotencyKey = `${jobId}/${encodeURIComponent(name)}`;
      const step = { name, signal, idempotencyKey, ...scope.getOutput(name) };
      return once(scope, { name, kind: 'step', schema: options?.schema }, (before) =>
        runStep(scope, { ...options, step, before, run }),
      );
    },
    sleep: async (name, time) => {
      await runWait(scope, { name: toFullName(name), kind: 'sleep' }, time);
    },
    waitFor: (name, options) => {
      const signals = options?.signals ?? [name];
      const wait = { name: toFullName(name), kind: 'signal', options: { signals } } as const;
      return runWait(scope, wait, options?.timeout);
    },
    signalUrl: async (name, { signal: sent = name, expiresIn } = {}) => {
      const claims = { job: jobId, step: toFullName(name), signal: sent };
      if (scope.createSignalUrl) return await scope.createSignalUrl(claims, expiresIn);
      throw misuse('invalid_step', name, 'Pull workers have no waits.');
    },
    askPerson: async (name, question, { choices, timeout } = {}) => {
      const options = { question: safeText(question, MAX_NOTE_CHARS), choices };
      const wait = { name: toFullName(name), kind: 'question', options } as const;
      const end = await runWait<PersonAnswer<never> & { state: string }>(scope, wait, timeout);
      return end?.state === 'succeeded' ? { answer: end.answer, by: end.by } : null;
    },
    spawn: (shortName, requests) => {
      const name = toFullName(shortName);
      return once(scope, { name, kind: 'spawn' }, async () => {
        const jobs = await Promise.all(requests.map((request) => request['~newJob']()));
        return await addThrough(scope.enqueueHooks, jobs, (all) =>
          journal.write({ routine: 'spawn', name, jobs: all }),
        );
      });
    },
    join: async (shortName, { onDeadChild } = {}) => {
      const name = `${toFullName(shortName)}/joined`;
      const wait = { name, kind: 'join', options: { on_dead_child: onDeadChild } } as const;
      return (await runWait<EndedChild<never>[]>(scope, wait)) ?? [];
    },
    loop: (shortName, first, round) => {
      const name = toFullName(shortName);
      const looping = runLoop(scope, name, first, (value, roundPrefix) =>
        round(value, toRoundContext(createSteps(scope, toRoundContext, roundPrefix))),
      );
      return gate.rejectRaces(name, looping);
    },
  };
}

interface NamedStep extends Pick<LoadedStep, 'name' | 'kind'> {
  readonly schema?: StandardSchema | undefined;
}

/**
 * Returns the recorded result of a step or a wait, or throws its recorded error.
 *
 * @param finish runs first if neither is on record yet. It gets what earlier attempts have recorded
 */
function once<Result>(
  { gate, journal, timer }: StepScope,
  step: NamedStep,
  finish: (before: LoadedStep | undefined) => Promise<StepRecord>,
): Promise<Result> {
  const { name, kind } = step;
  const isWait = kind !== 'step' && kind !== 'spawn';
  const work = async (): Promise<unknown> => {
    const before = await journal.open(name, kind);
    if (before?.state === 'done' || before?.state === 'failed')
      return await read(journal, step, before);
    // Before a wait, let the handler run on for a moment. If it lacks an `await`, the gate notices now, and not after three days.
    if (isWait) await timer.sleep(0);
    else journal.pauseIfDue();
    gate.throwIfEnded();
    journal.begin(name);
    return await read(
      journal,
      step,
      await finish(before).finally(() => journal.running.delete(name)),
    );
  };
  // A name always means the same work, so the stored result has the type that the caller expects.
  return gate.rejectRaces(name, gate.pass(name, work, isWait)) as Promise<Result>;
}

async function read(
  journal: StepJournal,
  { name, kind, schema }: NamedStep,
  record: StepRecord,
): Promise<unknown> {
  if (kind === 'join' || (kind === 'spawn' && record.result === null))
    return await (await import('./children.ts')).readChildren(journal, { name, kind }, record);
  const value = parseResult(record);
  if (record.state === 'failed') throw recordedError(value as ErrorRecord);
  if (schema === undefined) return value;
  const checked = await schema['~standard'].validate(value);
  if (checked.issues === undefined) return checked.value;
  throw new AskPerson(
    `Step "${name}": The result does not fit its schema: ${checked.issues[0]?.message ?? ''}`,
  );
}

interface StepRun extends StepOptions<unknown, unknown> {
  readonly step: StepContext;
  /** What earlier attempts have recorded. */
  readonly before: LoadedStep | undefined;
  readonly run: (step: StepContext) => unknown;
}

/**
 * Runs a step that has not ended yet. Returns its final record, or throws the error that ends the attempt. It stores these states:
 *
 * - `begun`, only with a `check`, before the function runs. An attempt that finds it calls `check` first.
 * - `retrying` after an error. With a `check` the step stays `begun`, unless the error is a `StepNotDone`.
 * - `failed` after a permanent error, or after the last of `attempts`.
 * - `done` with the result.
 */
async function runStep({ gate, journal, clock }: StepScope, input: StepRun): Promise<StepRecord> {
  const { step, before, run, check, attempts = Infinity } = input;
  const { name } = step;
  const startedAt = clock.now();
  let failures = before?.count ?? 0;
  const save = (state: Exclude<StepRecord['state'], 'open'>, value?: unknown) => {
    const result = toStepResult(name, value);
    const took_ms = Math.round(clock.now() - startedAt);
    return journal.write({ routine: 'save_step', name, state, ...result, failures, took_ms });
  };

  if (check !== undefined) {
    const found = before?.state === 'begun' ? await findResult(input) : undefined;
    if (found !== undefined) return await save('done', found);
    const begun = await save('begun');
    if (begun.state !== 'begun') return begun;
    step.signal.throwIfAborted();
  }

  const onThrown = async (thrown: unknown): Promise<StepRecord> => {
    const isNotDone = isKind(thrown, StepNotDone);
    const error = isNotDone ? thrown.failure : thrown;
    const ending = thrownEnding(error, clock.now());
    // A step that was stopped, or that snoozes, has not failed. Then only a `StepNotDone` is worth a write.
    const hasFailed = ending.kind === 'failed' && !step.signal.aborted;
    if (!hasFailed && !isNotDone) throw error;
    failures += 1;
    const mayHaveHappened = check !== undefined && !isNotDone;
    const stored = await save(
      mayHaveHappened ? 'begun' : 'retrying',
      hasFailed ? ending.error : undefined,
    );
    // The handler's own transaction has committed the step, and only its response was lost.
    if (stored.state === 'done') return stored;
    if (!hasFailed) throw error;
    if (ending.failureClass !== 'permanent') {
      // The attempt fails, and the next one runs the step again.
      if (failures < attempts) throw error;
      // Never tell the handler that a payment has failed, if only its response was lost.
      const found = mayHaveHappened ? await findResult(input) : undefined;
      if (found !== undefined) return await save('done', found);
    }
    return await save('failed', { ...ending.error, ...errorDetails(error) });
  };

  let result: unknown;
  try {
    result = await gate.inStep(() => run(step));
  } catch (thrown) {
    return await onThrown(thrown);
  }
  return await save('done', result);
}

/** Finds out whether a step has happened. Undefined: it has not. */
async function findResult({ check, step }: StepRun): Promise<unknown> {
  if (typeof check === 'function') return (await check(step)) ?? undefined;
  throw new AskPerson(
    `Step "${step.name}": The outcome is unknown. Record whether it happened, and send the job back.`,
  );
}

/** Returns the result of a wait that is over. Otherwise the write suspends the job, and a later attempt comes here again. */
async function runWait<Result>(
  scope: StepScope,
  wait: Wait,
  timeout?: Duration | Date,
): Promise<Result | null> {
  const { clock, journal } = scope;
  const result = await once<Result | undefined>(scope, wait, (before) => {
    // The first attempt has fixed the time, so later ones don't read it.
    const isUsed = timeout !== undefined && before === undefined;
    const timeout_ms = isUsed ? toTimeoutMs(wait.name, timeout, clock) : undefined;
    return journal.write({ routine: 'wait', ...wait, timeout_ms });
  });
  return result ?? null;
}

/** An invalid time would be invalid in each attempt, so the job fails for good. */
function toTimeoutMs(name: string, timeout: Duration | Date, clock: Clock): number {
  try {
    return millisecondsUntil(timeout, clock.now());
  } catch (error) {
    throw error instanceof LeaseholdError ? misuse('invalid_step', name, error.message) : error;
  }
}

/** Runs the rounds of a loop. Its one row has the number of the next round and its value, so a later attempt starts there. */
async function runLoop<Value>(
  scope: StepScope,
  name: string,
  first: Value,
  runRound: (value: Value, prefix: string) => unknown,
): Promise<void> {
  const { gate, journal } = scope;
  gate.loops.add(name);
  try {
    const before = await gate.pass(name, () => journal.open(name, 'loop'));
    let record: StepRecord = before ?? { state: 'open', ...toStepResult(name, first) };
    for (let round = before?.count ?? 0; record.state === 'open'; round += 1) {
      journal.pauseIfDue();
      gate.throwIfEnded();
      const prefix = `${name}/${round}/`;
      const next = await runRound(parseResult(record) as Value, prefix);
      const { result: value, ...types } = toStepResult(name, next);
      record = await gate.pass(name, () =>
        journal.write({ routine: 'next_round', name, round: round + 1, value, ...types }),
      );
      journal.closeRound(prefix);
    }
  } catch (thrown) {
    // As with a step, the handler sees only an error that is on record.
    if (isRecorded(thrown)) throw thrown;
    await gate.stop(thrown);
  } finally {
    gate.loops.delete(name);
  }
}
