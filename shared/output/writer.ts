/**
 * Output is what a job writes while it runs: log lines for operators, and progress and streams for the user who waits.
 *
 *     ctx.stream('Hello ')  ─▶  buffer  ─▶  append_output  ─▶  watch_job  ─▶  GET /v1/watch  ─▶  watch()  ─▶  useJob()
 *                               this file   under the lease    reader.ts      shared/api/        shared/client/
 *
 * Three rules make a reader end with exactly the right text:
 * 1. Output is stored before its step or its job is. The journal and the attempt call `flush` first. If they cannot wait for it,
 *    it is marked as truncated.
 * 2. When an attempt ends, the database deletes what the next one will write again, and readers start over.
 * 3. A replay runs the code between finished steps again. Its output is stored already, so `steps/replay.ts` skips it.
 *
 * Output never fails a job. tokens.ts decides who may read it, and functions/ai/ writes the answers of a model to it.
 */
import { toStorableResult } from '../jobs/payload.ts';
import { sendUntilKnown } from '../leases/lease.ts';
import type { HeldLease } from '../leases/held-lease.ts';
import type { Chunk, OutputStored } from '../leases/store.ts';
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
 * Appends to one of the job's streams, and returns immediately. Strings may have any length, and readers get them joined, per `name`.
 * Other values may be any JSON up to 256 KiB each, and readers get them as a list. A job keeps up to 4 MiB; readers are told if
 * anything was dropped. If a step or an attempt runs again, readers discard its earlier output.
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
 * The log of a job. Each level takes a message and details, in either order. Details are an object of up to 10 levels, or an error,
 * which keeps its name, message, stack, cause and fields such as `code`. Logging never throws.
 *
 * @example
 * ctx.log.info('Imported the file', { rows: 120 });
 * ctx.log.error(error);
 */
export type JobLog = Readonly<Record<keyof Logger, (message: unknown, details?: unknown) => void>>;

/** How long chunks are buffered. For streams it counts from the last send, so that the first words go out at once. */
const PAUSE_MS = { stream: 120, progress: 500, log: 1000 };
const LIMITS = { stream: MAX_STREAM_BYTES, progress: Infinity, log: MAX_LOG_BYTES };
const MAX_TEXT_CHARS = 32_000;
export const MAX_MESSAGE_CHARS = 8000;
/** A call takes no further chunk beyond this many characters. */
const CALL_CHARS = 256_000;
/** What the database counts for a row besides its value. */
const ROW_BYTES = 100;
const MAX_LOG_DEPTH = 10;

/** One call of `log`, `stream` or `progress`. A value that cannot be stored is undefined. */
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

/** Returns the `stream` and the `log` of a context. They pass a copy of their arguments to `write`. */
export function createOutputFunctions(write: (output: Output) => void): {
  stream: Stream;
  log: JobLog;
} {
  const at = (name: keyof Logger) => (message: unknown, details?: unknown) =>
    write({ kind: 'log', name, ...toLogLine(message, details) });
  return {
    stream: (given: unknown, name = 'text') => {
      const value =
        typeof given === 'string' ? given : toStorableResult(given ?? null, 'ignore').result;
      write({ kind: 'stream', name: safeText(name, MAX_TAG_CHARS) || 'text', value });
    },
    log: { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') },
  };
}

interface WriterInput extends WaitPorts {
  readonly append: (chunks: readonly Chunk[]) => Promise<OutputStored>;
  /** The shortest pause between two calls, if it is longer than usual. */
  readonly intervalMs: number | undefined;
  /** Local milliseconds after which a call is not repeated. */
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

/** The output of one attempt. No method throws or rejects. */
export class OutputWriter {
  readonly #input: WriterInput;
  /** What the database has not confirmed. A chunk with a `seq` has been sent, and must not change. */
  #buffer: Buffered[] = [];
  #seq = 0;
  readonly #last: Partial<Record<Chunk['kind'], Buffered>> = {};
  /** Bounds the buffer. It never exceeds the database's own count, so we drop nothing that the database would store. */
  readonly #used = { log: 0, stream: 0, progress: 0 };
  /** By stream: the first half of a surrogate pair, with which its last text has ended. */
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
      const stored = toStorableResult({ message, fields: output.fields }, 'ignore');
      return this.#add(output, stored.result ?? { message, fields: { left_out: true } });
    }
    if (typeof value !== 'string') return this.#add(output, value);
    // Postgres stores neither U+0000 nor half of a pair. The other half may come with the next call.
    const text = (this.#halves.get(name) ?? '') + value;
    const half = /[\ud800-\udbff]/.test(text.at(-1) ?? '') ? text.slice(-1) : '';
    this.#halves.set(name, half);
    const whole = text.slice(0, text.length - half.length).toWellFormed();
    for (const [piece] of whole.replaceAll('\0', '\ufffd').matchAll(/.{1,8000}/gsu))
      this.#add(output, piece);
  }

  /** Resolves when the database has all that was written before this call, or will never get it. */
  flush(): Promise<void> {
    this.#cancelTimer?.();
    this.#dueAt = Infinity;
    return (this.#sending = this.#sending.then(() => this.#send()));
  }

  /** Ignores what a handler writes from now on. */
  close(): void {
    this.#isClosed = true;
    this.#cancelTimer?.();
    this.expect();
  }

  /** Makes the next write under the lease name these chunks. If the database lacks them, it marks the output as truncated. */
  expect(chunks = this.#buffer): void {
    for (const chunk of chunks) {
      chunk.seq ??= this.#seq += 1;
      const { lease } = this.#input;
      const { kind, seq } = chunk;
      if (kind !== 'progress' && seq > (lease.seen?.[kind] ?? 0)) lease.noteSeen({ [kind]: seq });
    }
  }

  /** @param value undefined marks that something was dropped */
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
    // Later chunks wait for their own timer. Otherwise a steady stream would be sent as fast as the database responds.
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
      // The report waits for output, so renewals of the lease do not prolong these repeats.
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

/** The fields become plain JSON, because loggers differ in what they keep of an error, a `Map` or a cycle. */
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
    return { value, fields: { left_out: true } }; // A getter has thrown.
  }
}

function toPlain(given: unknown, parents: unknown[], budget = { values: 10_000 }): unknown {
  if (typeof given === 'string') return given.toWellFormed().replaceAll('\0', '\ufffd');
  if (!hasFields(given)) return typeof given === 'bigint' ? String(given) : given;
  if (parents.includes(given) || parents.length >= MAX_LOG_DEPTH || (budget.values -= 1) < 0)
    return '[left out]';
  const path = [...parents, given];
  const inner = (value: unknown) => toPlain(value, path, budget);
  if (given instanceof Error) {
    // No nested fields, because the error of an HTTP client has the credentials of its request there.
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
