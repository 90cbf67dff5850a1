/** How a worker buffers output, and when it sends it. */
import { expect, test } from 'vitest';

import type { Chunk } from '../../../shared/leases/store.ts';
import { createOutputFunctions, OutputWriter } from '../../../shared/output/writer.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

function createWriter() {
  const clock = new ManualClock();
  const calls: unknown[][] = [];
  const writer = new OutputWriter({
    clock,
    timer: clock.timer,
    log: new RecordingLog(),
    getUntil: () => clock.now() + 60_000,
    lease: { noteSeen: () => undefined },
    append: async (chunks: readonly Chunk[]) => {
      calls.push(chunks.map(({ value }) => value));
      return { outcome: 'stored' };
    },
  } as never);
  return { clock, calls, writer, ...createOutputFunctions((output) => writer.write(output)) };
}

test('only texts of the same stream, step and call share a chunk', async () => {
  const { writer, calls } = createWriter();
  const text = { kind: 'stream', name: 'text', value: 'a' } as const;
  for (const change of [{}, { name: 'notes' }, { step: 's' }, { after_call: 's' }, { value: 1 }]) {
    writer.write(text);
    writer.write({ ...text, ...change });
    await writer.flush();
  }
  expect(calls).toEqual([['aa'], ['a', 'a'], ['a', 'a'], ['a', 'a'], ['a', 1]]);
});

test('half of a character waits for the rest in its own stream', async () => {
  const { writer, calls, stream } = createWriter();
  stream('\ud83d');
  stream('n', 'notes');
  stream('\ude00');
  stream('!');
  await writer.flush();
  expect(calls).toEqual([['n', '\u{1f600}!']]);
});

test('the first words go out at once, and a log line does not delay the next', async () => {
  const { clock, calls, stream, log } = createWriter();
  stream('a');
  await clock.advance(0);
  stream('b');
  log.info('c');
  await clock.advance(119);
  expect(calls).toEqual([['a']]);
  await clock.advance(1);
  expect(calls[1]).toMatchObject(['b', { message: 'c' }]);
});

test('only the newest progress is sent, and steady progress does not delay it', async () => {
  const { clock, calls, writer } = createWriter();
  for (const text of 'abcd') {
    writer.write({ kind: 'progress', value: { text } });
    await clock.advance(250);
  }
  expect(calls).toEqual([[{ text: 'b' }], [{ text: 'd' }]]);
});

test('a call has at most 500 chunks, and the rest follows', async () => {
  const { calls, writer, stream } = createWriter();
  for (let row = 0; row < 501; row += 1) stream(row, 'rows');
  await writer.flush();
  expect(calls.map((call) => call.length)).toEqual([500, 1]);
});
