/** What may come between the end of a handler and its report, with a fake database and a clock that the test moves. */
import { describe, expect, test, vi } from 'vitest';

import type { JobContext, Middleware } from '../../../shared/handlers/context.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import type { Chunk, LoadedStep, StepStore } from '../../../shared/leases/store.ts';
import { scriptedRun } from '../../support/scripted-run.ts';

const never = (): Promise<never> => new Promise(() => undefined);
const unavailable = (): Promise<never> =>
  Promise.reject(new LeaseholdError('database_unavailable', 'The database did not respond.'));
const stuck: Middleware = { run: (_job, _context, next) => next().then(never, never) };

describe('the lease is renewed until the report is stored', () => {
  test.each([
    ['is not stored', 'complete', (): number => 1, 'succeeded'],
    ['of a failure is not stored', 'fail', () => Promise.reject(new Error('No.')), 'retrying'],
  ] as const)('if the report %s for 44 s', async (_name, routine, handler, outcome) => {
    const run = scriptedRun();
    const stored = run.script[routine];
    run.script[routine] = unavailable;
    // Neither limit of the handler holds for its report.
    const ended = run.start(handler, { timeoutSeconds: 5, progressEverySeconds: 2 });
    await run.time.advance(44_000);
    expect(run.calls.heartbeat.map(({ step }) => step)).toEqual([1, 2, 3, 4]);
    Object.assign(run.script, { [routine]: stored });
    expect(await run.time.runUntil(ended)).toMatchObject({ outcome });
    expect(run.time.sleeping).toBe(0);
  });

  test('with heartbeats that count on from those of the handler', async () => {
    const run = scriptedRun();
    const { complete } = run.script;
    run.script.complete = (input) => run.time.timer.sleep(20_000).then(() => complete(input));
    const ended = run.start(() => run.time.timer.sleep(25_000));
    expect(await run.time.runUntil(ended)).toEqual({ outcome: 'succeeded' });
    expect(run.calls.heartbeat.map(({ step }) => step)).toEqual([1, 2, 3, 4]);
  });
});

describe('a success is reported', () => {
  test('after 5 s, if a hook hangs after next', async () => {
    const run = scriptedRun();
    const ended = run.start(() => 1, { use: [stuck] });
    await run.time.advance(5000);
    expect(run.calls.complete).toMatchObject([{ result: 1 }]);
    expect(await run.time.runUntil(ended)).toEqual({ outcome: 'succeeded' });
    expect(run.log.events).toContain('middleware_too_slow');
  });

  test.each([
    ['the invocation', { invocationMs: 20_000 }],
    ['the time of its queue', { job: { runRemainingMs: 20_000 } }],
  ])('before %s ends, although output and middleware hang', async (_name, limit) => {
    const run = scriptedRun();
    const handler = async ({ log }: JobContext) => {
      await run.time.timer.sleep(17_000);
      log.warn('Sent');
    };
    void run.start(handler, { ...limit, use: [stuck], output: { append: never } });
    await run.time.advance(19_000);
    expect(run.calls.complete).toHaveLength(1);
  });

  test('before the lease ends, if output and heartbeats hang', async () => {
    const run = scriptedRun();
    run.script.heartbeat = never;
    void run.start(({ log }) => log.warn('Sent'), { output: { append: never } });
    await run.time.advance(29_900);
    expect(run.calls.complete).toHaveLength(1);
  });

  test('if the handler never looked at its signal, and returns just after its timeout', async () => {
    const run = scriptedRun();
    const ended = run.start(() => run.time.timer.sleep(5100), { timeoutSeconds: 5 });
    expect(await run.time.runUntil(ended)).toEqual({ outcome: 'succeeded' });
  });
});

describe('a later attempt', () => {
  /** Returns the lines that the app's logger gets, which are also those that are stored. */
  async function getLines(recorded: string[], handler: (context: JobContext) => Promise<void>) {
    const run = scriptedRun();
    const record = { kind: 'step', state: 'done', result: null, count: 0 } as const;
    const loaded = recorded.map((name, at): LoadedStep => ({ ...record, name, position: at + 1 }));
    let position = loaded.length;
    const steps: StepStore = {
      load: async () => [{ name: null }, ...loaded],
      callLimits: async () => [],
      wait: async () => [],
      write: async (_lease, { name }) => ({
        ...record,
        name,
        position: (position += 1),
        outcome: 'saved',
        lease_remaining_ms: '30000',
        cancel_requested: false,
      }),
    };
    const stored: unknown[] = [];
    const append = async (_lease: unknown, chunks: readonly Chunk[]) => {
      stored.push(...chunks.map(({ value }) => (value as { message: string }).message));
      return { outcome: 'stored', cancel_requested: false } as const;
    };
    const ending = run.start(handler, { steps, output: { append } });
    await run.time.advance(0);
    await vi.dynamicImportSettled();
    await run.time.runUntil(ending);
    expect(run.log.events.filter((event) => !event.startsWith('job_'))).toEqual(stored);
    return stored;
  }

  const twoSteps = async ({ log, step }: JobContext): Promise<void> => {
    for (const name of ['a', 'b']) {
      log.info(`info ${name}`);
      log.warn(`warn ${name}`);
      await step(name, () => undefined);
    }
    log.error('end');
  };

  test.each([
    [[], ['info a', 'warn a', 'info b', 'warn b', 'end']],
    [['a'], ['info b', 'warn b', 'end']],
    [['a', 'b'], ['end']],
  ])('repeats no log line before the recorded steps %j', async (recorded, lines) => {
    expect(await getLines(recorded, twoSteps)).toEqual(lines);
  });

  test('logs why it does not get as far as the last one', async () => {
    const lines = await getLines(['a', 'b'], async ({ log, step }) => {
      await step('a', () => undefined);
      log.info('Reading the settings');
      log.error('The settings are gone');
      throw new Error('No settings.');
    });
    expect(lines).toEqual(['Reading the settings', 'The settings are gone']);
  });
});
