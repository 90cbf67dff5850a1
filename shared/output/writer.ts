/**
 * A job's output is everything it writes while running: log lines for operators, and progress and streams for end users.
 *
 *     ctx.stream('Hello ')  ─▶  buffer  ─▶  append_output  ─▶  watch_job  ─▶  GET /v1/watch  ─▶  watch()  ─▶  useJob()
 *                               this file   under the lease    reader.ts      shared/api/        shared/client/
 *
 * Three rules ensure that a reader ends up with exactly the right text:
 * 1. Output is stored before the result of its step or job, because we call `flush` before saving a result. If we have to save
 *    the result before the flush is done, the output is marked as truncated.
 * 2. When an attempt ends, the database deletes any output that the next attempt will write again, and readers start over.
 * 3. A replay reruns the code between finished steps. That code's output is already stored, so `steps/replay.ts` discards it.
 *
 * A failure to write output never fails the job. tokens.ts controls who can read output, and functions/ai/ streams model
 * responses into it.
 */
import { toStorableOutput } from '../jobs/payload.ts';
import { sendUntilKnown } from '../leases/lease.ts';
import type { HeldLease } from '../leases/held-lease.ts';
import type { Chunk, Locked, OutputStored } from '../leases/store.ts';
import { errorFields } from '../lib/errors.ts';
import { safeText } from '../lib/json.ts';
import type { JsonValue } from '../lib/json.ts';
import {
  MAX_CHUNKS_PER_CALL,
  MAX_LOG_BYTES,
  MAX_STREAM_BYTES,
  MAX_TAG_CHARS,
} from '../lib/limits.ts';
import type { LogFields, Logger, WaitPorts } from '../lib/ports.ts';
import { hasFields } from '../lib/values.ts';

/**
 * Appends to one of the job's streams, and returns immediately. Strings can be any length, and readers receive them concatenated
 * per stream `name`. Other values can be any JSON up to 256 KiB each, and readers receive them as a list. A job keeps up to 4
 * MiB, and readers are told if anything was dropped. If a step or an attempt runs again, readers discard its earlier output.
 *
 * @example
 * ctx.stream('Hello ');
 * ctx.stream({ title, url }, 'sources');
 */
export interface Stream {
  (text: string): void;
  (value: unknown, name: string): void;
}

/**
 * A job's logger. Each method takes a message and details, in either order. The details can be an object nested up to 10 levels
 * deep, or an error. Errors are logged with their name, message, stack, cause and fields such as `code`. Logging never throws.
 *
 * @example
 * ctx.log.info('Imported the file', { rows: 120 });
 * ctx.log.error(error);
 */
export type JobLog = Readonly<Record<keyof Logger, (message: unknown, details?: unknown) => void>>;

/**
 * How long each kind of chunk is buffered before it is sent. For streams, we count from the previous send rather than from the
 * write, so the first words go out immediately.
 */
const PAUSE_MS = { stream: 120, progress: 500, log: 1000 };
const LIMITS = { stream: MAX_STREAM_BYTES, progress: Infinity, log: MAX_LOG_BYTES };
const MAX_TEXT_CHARS = 32_000;
export const MAX_MESSAGE_CHARS = 8000;
/** We stop adding chunks to an `append` call once it exceeds this many characters. */
const CALL_CHARS = 256_000;
/** The per-row overhead that the database counts toward a job's output limit. */
const ROW_BYTES = 100;
const MAX_LOG_DEPTH = 10;
/** The app's logger also gets lines that are too long for us to store, but none that would fill the memory. */
const MAX_LOG_CHARS = 8_000_000;

/** The output of one `log`, `stream` or `progress` call. `value` is undefined if it can't be stored. */
export type Output = Partial<Pick<Chunk, 'step' | 'after_call' | 'is_alone'>> &
  (
    | {
        readonly kind: 'log';
        readonly name: keyof Logger;
        readonly value: string;
        readonly fields: LogFields;
      }
    | {
        readonly kind: 'stream' | 'progress';
        readonly name?: string;
        readonly value: JsonValue | undefined;
      }
  );

/** Creates `ctx.stream` and `ctx.log`. Both pass a copy of their arguments to `write`. */
export function createOutputFunctions(write: (output: Output) => void): {
  stream: Stream;
  log: JobLog;
} {
  const at = (name: keyof Logger) => (message: unknown, details?: unknown) =>
    write({ kind: 'log', name, ...toLogLine(message, details) });
  return {
    stream: (given: unknown, name = 'text') => {
      const value = typeof given === 'string' ? given : toStorableOutput(given ?? null);
      write({ kind: 'stream', name: safeText(name, MAX_TAG_CHARS) || 'text', value });
    },
    log: { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') },
  };
}

interface WriterInput extends WaitPorts {
  readonly append: (chunks: readonly Chunk[]) => Promise<OutputStored | Locked>;
  /** The minimum interval between `append` calls. Only applies if it's longer than the default in `PAUSE_MS`. */
  readonly intervalMs: number | undefined;
  /** Returns the deadline for retrying an `append` call, in milliseconds on the local clock. */
  readonly getUntil: () => number;
  readonly onCancel: () => void;
  readonly lease: HeldLease;
}

interface Buffered extends Omit<Chunk, 'seq' | 'value'> {
  seq?: number;
  value: JsonValue | undefined;
  chars: number;
  readonly at: number;
}

/** Buffers one attempt's output and sends it to the database. Its methods never throw or reject. */
export class OutputWriter {
  readonly #input: WriterInput;
  /** The chunks that the database hasn't confirmed yet. A chunk with a `seq` has already been sent, and must not be modified. */
  #buffer: Buffered[] = [];
  #seq = 0;
  readonly #last: Partial<Record<Chunk['kind'], Buffered>> = {};
  /**
   * The size of the output so far, used to bound the buffer. We never count more bytes than the database does, so we only drop
   * output that the database would drop too.
   */
  readonly #used = { log: 0, stream: 0, progress: 0 };
  /** For each stream whose last write ended in the middle of a surrogate pair, the first half of that pair. */
  readonly #halves = new Map<unknown, string>();
  #sending: Promise<void> = Promise.resolve();
  #sentAt = -Infinity;
  #dueAt = Infinity;
  #cancelTimer: (() => void) | undefined;
  #isClosed = false;

  constructor(input: WriterInput) {
    this.#input = input;
  }

  write(output: Output): void {
    const { name, value } = output;
    if (output.kind === 'log') {
      const message = safeText(value, MAX_MESSAGE_CHARS);
      const stored = toStorableOutput({ message, fields: output.fields });
      return this.#add(output, stored ?? { message, fields: { left_out: true } });
    }
    if (typeof value !== 'string') return this.#add(output, value);
    // Postgres can't store U+0000 or lone surrogates, so replace them. Hold back a trailing high surrogate, because the next
    // write may complete the pair.
    const text = (this.#halves.get(name) ?? '') + value;
    const half = /[\ud800-\udbff]/.test(text.at(-1) ?? '') ? text.slice(-1) : '';
    this.#halves.set(name, half);
    const whole = text.slice(0, text.length - half.length).toWellFormed();
    for (const [piece] of whole.replaceAll('\0', '\ufffd').matchAll(/.{1,8000}/gsu))
      this.#add(output, piece);
  }

  /** Sends the buffered output. Resolves once everything written before this call has been stored or given up on. */
  flush(): Promise<void> {
    this.#cancelTimer?.();
    this.#dueAt = Infinity;
    return (this.#sending = this.#sending.then(() => this.#send()));
  }

  /** Closes the writer, so that any further output from the handler is ignored. */
  close(): void {
    this.#isClosed = true;
    this.#cancelTimer?.();
    this.expect();
  }

  /**
   * Tells the database to expect these chunks, so that it can detect lost output. We record their sequence numbers in
   * `lease.seen`, which is sent with the attempt's next write. If that write arrives and the chunks are still missing, the
   * database marks the output as truncated.
   */
  expect(chunks = this.#buffer): void {
    for (const chunk of chunks) {
      chunk.seq ??= this.#seq += 1;
      const { lease } = this.#input;
      const { kind, seq } = chunk;
      if (kind !== 'progress' && seq > (lease.seen?.[kind] ?? 0)) lease.noteSeen({ [kind]: seq });
    }
  }

  /** @param value the value to buffer, or undefined to record that output was dropped */
  #add({ kind, name, step, after_call, is_alone }: Output, value: JsonValue | undefined): void {
    const { clock, timer, intervalMs = 0 } = this.#input;
    const limit = LIMITS[kind];
    if (this.#isClosed || this.#used[kind] > limit) return;

    const now = clock.now();
    const chars = typeof value === 'string' ? value.length : JSON.stringify(value ?? 0).length;
    const last = this.#last[kind];
    const isOpen = last !== undefined && last.seq === undefined;
    const joins =
      isOpen &&
      last.step === step &&
      last.after_call === after_call &&
      last.name === name &&
      [last.value, value].every((one) => typeof one === 'string') &&
      last.chars + chars <= MAX_TEXT_CHARS;
    this.#used[kind] += chars + (joins ? 0 : ROW_BYTES);
    const chunk = { kind, step, name, value, chars, at: now, after_call, is_alone };
    if (this.#used[kind] > limit) this.#buffer.push({ ...chunk, value: undefined, chars: 0 });
    else if (isOpen && kind === 'progress') last.value = value;
    else if (joins) {
      last.value = `${last.value as string}${value as string}`;
      last.chars += chars;
    } else this.#buffer.push((this.#last[kind] = chunk));

    const dueAt = (kind === 'stream' ? this.#sentAt : now) + Math.max(PAUSE_MS[kind], intervalMs);
    if (dueAt >= this.#dueAt) return;
    this.#cancelTimer?.();
    this.#dueAt = dueAt;
    this.#cancelTimer = timer.after(Math.max(0, dueAt - now), () => void this.flush());
  }

  async #send(): Promise<void> {
    const { clock, log, append, getUntil, onCancel } = this.#input;
    this.#sentAt = clock.now();
    // Send only the chunks buffered so far, and leave newer ones for the next timer. Otherwise a steady stream would cause
    // back-to-back database calls.
    const due = [...this.#buffer];
    for (const chunk of due) chunk.seq ??= this.#seq += 1;
    while (due.length > 0) {
      let chars = 0;
      const end = due.findIndex(
        (chunk, at) =>
          at === MAX_CHUNKS_PER_CALL || (chars += chunk.chars) - chunk.chars > CALL_CHARS,
      );
      const taken = due.splice(0, end < 0 ? due.length : end);
      const chunks: Chunk[] = [];
      for (const { seq = 0, kind, step, name, value, at, after_call, is_alone } of taken) {
        const age_ms = kind === 'log' ? Math.max(0, Math.round(clock.now() - at)) : undefined;
        chunks.push({ seq, kind, step, after_call, is_alone, name, value, age_ms });
      }
      // Read the retry deadline only once, because each lease renewal would extend it. The retries must not go on indefinitely,
      // since the attempt waits for them before it reports its outcome.
      const until = getUntil();
      const send = () => append(chunks);
      try {
        const stored = await sendUntilKnown(this.#input, () => until, send);
        if (stored.outcome === 'unknown') return this.expect();
        if (stored.cancel_requested === true) onCancel();
        if (stored.outcome === 'lease_lost') {
          this.#buffer = [];
          return this.close();
        }
      } catch (error) {
        log.warn('output_rejected', errorFields(error));
      }
      this.expect(this.#buffer.splice(0, taken.length));
    }
  }
}

/**
 * Splits a log call's arguments into a message and fields. The fields are converted to plain JSON, because loggers handle errors,
 * maps and circular references inconsistently.
 */
function toLogLine(first: unknown, second: unknown): { value: string; fields: LogFields } {
  const message = [first, second].find((one) => one !== undefined && !hasFields(one));
  let value = String((message as string | undefined) ?? '');
  try {
    const fields = {};
    for (const one of [first, second]) {
      if (one === undefined || one === message) continue;
      if (one instanceof Error) value ||= String(one);
      const plain = toPlain(one, []);
      const isRecord = hasFields(plain) && !Array.isArray(plain);
      Object.assign(
        fields,
        one instanceof Error ? { error: plain } : isRecord ? plain : { data: plain },
      );
    }
    return { value, fields };
  } catch {
    return { value, fields: { left_out: true } }; // A getter threw.
  }
}

function toPlain(
  given: unknown,
  parents: unknown[],
  budget = { values: 10_000, chars: MAX_LOG_CHARS },
): unknown {
  // Each item of a list takes at least eight bytes in our copy.
  const chars =
    typeof given === 'string' ? given.length : Array.isArray(given) ? 8 * given.length : 0;
  if (chars > budget.chars) return '[left out]';
  budget.chars -= chars;
  if (typeof given === 'string') return given.toWellFormed().replaceAll('\0', '\ufffd');
  if (!hasFields(given)) return typeof given === 'bigint' ? String(given) : given;
  if (parents.includes(given) || parents.length >= MAX_LOG_DEPTH || (budget.values -= 1) < 0)
    return '[left out]';
  const path = [...parents, given];
  const inner = (value: unknown) => toPlain(value, path, budget);
  if (given instanceof Error) {
    // Skip the error's nested objects, because HTTP clients attach the request there, including its credentials.
    const { name, message, stack, cause } = given;
    const simple = Object.entries(given).filter(([, value]) => !hasFields(value));
    return inner({
      name,
      message,
      ...Object.fromEntries(simple),
      stack,
      ...(cause instanceof Error && { cause }),
    });
  }
  if (ArrayBuffer.isView(given)) return `[${given.byteLength} bytes]`;
  if (typeof given['toJSON'] === 'function') return inner(given['toJSON'].call(given));
  if (Array.isArray(given) || given instanceof Set || given instanceof Map)
    return [...(given as Iterable<unknown>)].map(inner);
  return Object.fromEntries(Object.entries(given).map(([key, value]) => [key, inner(value)]));
}
