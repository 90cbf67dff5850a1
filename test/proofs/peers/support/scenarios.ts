/** What an app does with a queue, and what it then sees. Times only count as lower bounds, so a slow machine changes no result. */
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, onTestFinished, test } from 'vitest';

import type { Open, Queue, Side } from './systems.ts';

interface Trial extends Queue {
  /** The `n` and the time of each attempt. */
  readonly ran: number[];
  readonly times: number[];
  act(id?: string): Promise<unknown>;
}
export type Scenario = (open: (run?: (n: number) => unknown) => Promise<Trial>) => Promise<unknown>;

/** `ourResult` is for a difference that the row names. */
type Row = [scenario: Scenario, theirs: Side, ours: Side, result: unknown, ourResult?: unknown];

/** @param rows by their first cell in the tables of the page */
export function testRows(page: string, theirs: Open, ours: Open, rows: Record<string, Row>): void {
  test(`each row of ${page} has a test`, () => {
    const cells = readFileSync(page, 'utf8').matchAll(/^\| ([^|]*`[^|]*?) +\|/gm);
    expect([...cells].map(([, cell]) => cell?.replaceAll('`', ''))).toEqual(Object.keys(rows));
  });
  test.each(Object.entries(rows))(
    '%s',
    async (_, [scenario, theirSide, ourSide, result, ourResult = result]) => {
      expect(
        await Promise.all([play(scenario, theirs, theirSide), play(scenario, ours, ourSide)]),
      ).toEqual([result, ourResult]);
    },
  );
}

export function play(scenario: Scenario, open: Open, side: Side): Promise<unknown> {
  return scenario(async (run) => {
    const [ran, times] = [[] as number[], [] as number[]];
    const queue: Queue = await open(side, async (n, job, context) => {
      ran.push(n);
      times.push(Date.now());
      await run?.(n);
      return await side.handle?.(job, context, queue);
    });
    onTestFinished(async () => {
      await queue.close();
    });
    return { ...queue, ran, times, act: async (id = '') => await side.act?.(queue, id) };
  });
}

export const fail = (): Promise<never> => Promise.reject(new Error('Down.'));

/** Adds this many jobs, acts on the first, and runs all. Returns the attempts. */
export const runs =
  (jobs: number, run?: (n: number) => unknown): Scenario =>
  async (open) => {
    const queue = await open(run);
    const ids = [];
    for (let n = 1; n <= jobs; n += 1) ids.push(await queue.add(n));
    await queue.act(ids[0]);
    await queue.work();
    await queue.idle();
    return queue.ran;
  };

/** Runs a job to its end, and then acts on it. Returns the answer and the attempts. */
export const afterEnd =
  (run?: () => unknown): Scenario =>
  async (open) => {
    const queue = await open(run);
    const id = await queue.add(1);
    await queue.work();
    await queue.idle();
    const answer = await queue.act(id);
    await queue.idle();
    return [answer, queue.ran];
  };

export const answer: Scenario = async (open) => await (await open()).act();

/** Adds jobs 1 and 2 while none runs, 3 and 4 while one runs, and 5 after the end. Returns those that ran. */
export const duplicates: Scenario = async (open) => {
  const [began, mayEnd] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const queue = await open(() => (began.resolve(), mayEnd.promise));
  for (const n of [1, 2]) await queue.add(n);
  await queue.work();
  await began.promise;
  for (const n of [3, 4]) await queue.add(n);
  mayEnd.resolve();
  await queue.idle();
  await queue.add(5);
  await queue.idle();
  return queue.ran;
};

/** Returns for each attempt whether it has started no earlier than this many seconds after the beginning. */
export const startsAfter =
  (seconds: number[], jobs: number, run?: () => unknown): Scenario =>
  async (open) => {
    const queue = await open(run);
    const begin = Date.now();
    for (let n = 1; n <= jobs; n += 1) await queue.add(n);
    await queue.work();
    await queue.idle();
    return queue.times.map((time, at) => time - begin >= Number(seconds[at]) * 1000 - 20);
  };

/** Returns how many of four jobs ran at once. None ends before that many run. */
export const atOnce =
  (least: number): Scenario =>
  async (open) => {
    const isFull = Promise.withResolvers<void>();
    let [now, most] = [0, 0];
    await runs(4, async () => {
      most = Math.max(most, (now += 1));
      if (most >= least) isFull.resolve();
      await isFull.promise;
      await sleep(700); // Longer than a poll, so that a job too many would start.
      now -= 1;
    })(open);
    return most;
  };
