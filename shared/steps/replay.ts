/**
 * A replay runs the code outside of steps again. This file keeps what that code streams or logs from appearing twice.
 *
 * 1. Until the handler has called all checkpointed steps and waits, it repeats an earlier attempt, so its output is dropped.
 * 2. Code that runs concurrently with a step or a wait can also write after the last such call. This concurrent output is
 *    stored with `after_call`, the name of the preceding call in its scope. A replay loads it, and skips each chunk once.
 *    After a pause or a release, other log lines are matched like this too, because the step after them has no checkpoint.
 *
 * `leasehold.drop_unfinished_streams` deletes the pieces that neither rule skips.
 *
 * Both rules rely on the order of calls. If a parallel branch awaits I/O outside of steps, a piece can be lost or doubled.
 */
import type { LoadedStep, ConcurrentOutput } from '../leases/store.ts';
import { safeText } from '../lib/json.ts';
import type { JsonValue } from '../lib/json.ts';
import { MAX_MESSAGE_CHARS } from '../output/writer.ts';
import type { Output } from '../output/writer.ts';

/** What one attempt knows of the earlier ones. */
export class Replay {
  readonly #write: (output: Output) => void;
  /** The records of earlier attempts that the handler has not reached. */
  readonly #ahead = new Set<string>();
  /** The concurrent output of earlier attempts that this attempt has not repeated yet. */
  readonly #concurrent: (ConcurrentOutput & { text: string })[];
  /** Warnings and errors under rule 1. They may explain why the replay fails, so they are kept until it reaches its next step. */
  #held: Output[] = [];
  /** The latest call of each scope, by prefix. Its name includes the iteration, so chunks of finished ones can be left out. */
  readonly #lastCalls = new Map<string, string>();
  #isOver = false;

  constructor(
    steps: Iterable<LoadedStep>,
    concurrent: readonly ConcurrentOutput[],
    write: (output: Output) => void,
  ) {
    // A backoff is checkpointed like any other wait, even when it is over.
    for (const { name, state, position, backs_off } of steps)
      if (position !== null || state === 'open' || typeof backs_off === 'boolean')
        this.#ahead.add(name);
    this.#concurrent = concurrent.map((chunk) => ({ ...chunk, text: toText(chunk.value) }));
    this.#write = write;
  }

  /** Whether the handler has yet to reach a checkpoint of an earlier attempt. */
  get isBehind(): boolean {
    return this.#ahead.size > 0;
  }

  /** The handler has called a step or a wait. */
  reach(prefix: string, name: string): void {
    this.#lastCalls.set(prefix, name);
    if (this.#ahead.delete(name)) this.#held = [];
  }

  /** The handler has left an iteration. */
  forget(prefix: string): void {
    for (const key of this.#lastCalls.keys())
      if (key.startsWith(prefix)) this.#lastCalls.delete(key);
    for (const name of this.#ahead) if (name.startsWith(prefix)) this.#ahead.delete(name);
  }

  /** The handler gets a result that no earlier attempt had. */
  end(): void {
    this.#isOver = true;
    this.#ahead.clear();
    this.flushOutput();
  }

  flushOutput(): void {
    for (const output of this.#held.splice(0)) this.#write(output);
  }

  /** Writes output from outside of steps, unless an earlier attempt already wrote it. */
  write(output: Output, prefix: string, isConcurrent: boolean): void {
    const lastCall = this.#lastCalls.get(prefix) ?? prefix;
    const rest = this.#skipStored(output, lastCall);
    if (rest === undefined) return;
    if (this.isBehind) {
      if (rest.kind === 'log' && (rest.name === 'warn' || rest.name === 'error'))
        this.#held.push(rest);
    } else if (isConcurrent) this.#write({ ...rest, after_call: lastCall });
    else
      this.#write(rest.kind === 'log' ? { ...rest, after_call: lastCall, is_alone: true } : rest);
  }

  /** Returns the part that is not stored yet. Streamed text is matched by prefix, because the writer joins and splits it. */
  #skipStored(output: Output, lastCall: string): Output | undefined {
    const { kind, name, value } = output;
    if (this.#concurrent.length === 0 || value === undefined) return output;
    const isText = kind === 'stream' && typeof value === 'string';
    // Concurrent branches may make their calls in another order in a replay. So from the last checkpoint to the first new
    // result, where rule 1 no longer catches a repeat, match by content alone.
    const fitsAnyCall = !this.isBehind && !this.#isOver;
    let text = kind === 'log' ? safeText(value, MAX_MESSAGE_CHARS) : toText(value);
    do {
      const rest = text;
      const at = this.#concurrent.findIndex(
        (chunk) =>
          chunk.kind === kind &&
          chunk.name === name &&
          (fitsAnyCall || chunk.after_call === lastCall) &&
          (isText && typeof chunk.value === 'string'
            ? chunk.text.startsWith(rest) || rest.startsWith(chunk.text)
            : chunk.text === rest),
      );
      const chunk = this.#concurrent[at];
      if (chunk === undefined) return isText ? { ...output, value: text } : output;
      [text, chunk.text] = [text.slice(chunk.text.length), chunk.text.slice(text.length)];
      if (chunk.text === '') this.#concurrent.splice(at, 1);
    } while (text !== '');
    return undefined;
  }
}

/** Canonical JSON with sorted keys, because `jsonb` does not keep their order. */
function toText(value: JsonValue): string {
  if (typeof value === 'string') return value;
  return JSON.stringify(value, (_key, part: unknown) =>
    typeof part === 'object' && part !== null && !Array.isArray(part)
      ? Object.fromEntries(Object.entries(part).sort(([a], [b]) => (a < b ? -1 : 1)))
      : part,
  );
}
