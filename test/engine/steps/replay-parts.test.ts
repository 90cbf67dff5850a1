/** What a replay remembers of earlier attempts: their output, their errors and their path. */
import { expect, test } from 'vitest';

import type { Output } from '../../../shared/output/writer.ts';
import { BranchGuard } from '../../../shared/steps/branch-guard.ts';
import { Replay } from '../../../shared/steps/replay.ts';
import { Trail } from '../../../shared/steps/trail.ts';

const done = (name: string) => ({ name, kind: 'step', state: 'done', position: 1 });
const chunk = (value: unknown) => ({ kind: 'stream', name: 'text', value, after_call: 'a' });

function startReplay(steps: { name: string }[], chunks: object[] = []) {
  const written: unknown[] = [];
  const loaded = new Map(steps.map((step) => [step.name, step]));
  const replay = new Replay({ loaded, hasConcurrentOutput: true }, chunks, ({ value }) =>
    written.push(value),
  );
  const write = (value: unknown, name = 'text', kind = 'stream') =>
    replay.write({ kind, name, value } as Output, '', true);
  return { replay, write, written };
}

test('held output is dropped only if the next call is a checkpoint', () => {
  const { replay, write, written } = startReplay([done('a'), done('b'), done('c')]);
  write('before a checkpoint');
  replay.reach('', 'a');
  write('before a new call');
  replay.reach('', 'new');
  replay.reach('', 'b');
  write('before the end');
  expect(written).toEqual([]);
  replay.close({ kind: 'returned' });
  expect(written).toEqual(['before a new call', 'before the end']);
});

test.each([
  ['kept', [], ['maybe of another branch']],
  ['dropped if other text is stored', [chunk('other')], []],
])('text before an await and a checkpoint is %s', async (_, chunks, expected) => {
  const { replay, write, written } = startReplay([done('a')], chunks);
  write('maybe of another branch');
  await Promise.resolve();
  write('right before the call');
  replay.reach('', 'a');
  replay.close({ kind: 'returned' });
  expect(written).toEqual(expected);
});

test('a stopped job writes its held log lines, but nothing for its readers', () => {
  const { replay, write, written } = startReplay([done('a')]);
  write('why', 'info', 'log');
  write('the other branch');
  replay.close({ kind: 'declined' });
  expect(written).toEqual(['why']);
});

test('a replay must reach open waits and backoffs, also those that are over', () => {
  const steps = [{ state: 'open' }, { backs_off: true }, { backs_off: false }, {}];
  expect(
    steps.map((step) => startReplay([{ name: 'a', position: null, ...step }]).replay.isRepeating),
  ).toEqual([true, true, true, false]);
});

test('stored text is skipped however it is split, and only in its own stream', () => {
  const { write, written } = startReplay([], [chunk('abc'), chunk('de')]);
  write('ab', 'other');
  write('a');
  write('bcdef');
  expect(written).toEqual(['ab', 'f']);
});

test('a stored object is skipped once, whatever the order of its keys', () => {
  const { write, written } = startReplay([], [chunk({ a: 1, b: 2 })]);
  write({ b: 2, a: 1 });
  write({ b: 2, a: 1 });
  expect(written).toHaveLength(1);
});

test('after a new result, stored text is skipped only after its own call', () => {
  const { replay, write, written } = startReplay([], [chunk('x'), chunk('y')]);
  replay.end();
  write('x');
  replay.reach('', 'a');
  write('y');
  expect(written).toEqual(['x']);
});

test('new work waits for all steps, children and loops that have begun', async () => {
  const guard = new BranchGuard(
    [
      { ...done('sleep'), kind: 'sleep' },
      { ...done('step'), state: 'begun', position: null },
      { ...done('spawn'), kind: 'spawn' },
      { ...done('loop'), kind: 'loop' },
    ] as never,
    0,
  );
  const held = [guard.beforeEnd(''), guard.beforeEnd('')];
  for (const next of ['spawn', 'loop', 'step']) {
    expect(guard.findMissed('step')?.name).toBe(next);
    guard.reach(next);
  }
  expect([guard.holds('step'), guard.holds('sleep')]).toEqual([false, true]);
  for (const end of held) await end;
});

test('an error is handled once, by the next call, unless its iteration has ended', () => {
  const trail = new Trail({ loaded: new Map([['kept', { is_built_on: true }]]) } as never);
  for (const name of ['pay', 'kept', 'loop/pay'])
    trail.noteError({ name } as never, 1, new Error(name));
  trail.noteCall({ isContinuation: true } as never);
  trail.forget('loop/');
  trail.noteCall({} as never);
  trail.noteCall({} as never);
  expect(trail.handledErrors).toEqual(['pay']);
});

test('the error of a step is found below five causes, and at the end of a list', () => {
  const trail = new Trail({ loaded: new Map() } as never);
  let error = new Error('declined');
  trail.noteError({ name: 'pay' } as never, 1, error);
  expect(trail.findStep(new AggregateError([new Error('other'), error]))).toBe('pay');
  for (let n = 0; n < 5; n += 1) error = new Error('wrapped', { cause: error });
  expect(trail.findStep(error)).toBe('pay');
});
