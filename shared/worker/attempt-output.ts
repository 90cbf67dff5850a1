/** Where the logs, progress and streams of one attempt go, and which of them a replay drops. */
import type { HeldLease } from '../leases/held-lease.ts';
import type { ClaimedJob, Store } from '../leases/store.ts';
import type { Logger, WaitPorts } from '../lib/ports.ts';
import { logWith } from '../lib/tracing.ts';
import { OutputWriter } from '../output/writer.ts';
import type { Output } from '../output/writer.ts';

interface OutputInput {
  readonly ports: WaitPorts;
  readonly job: ClaimedJob;
  readonly lease: HeldLease;
  readonly store: Store['output'];
  /** Gets a copy of each log line. */
  readonly handlerLog: Logger;
  /** Local milliseconds after which a failed write is not retried. */
  readonly getUntil: () => number;
  readonly onCancel: () => void;
}

/** The steps of the attempt. They know what earlier attempts have written (`steps/replay.ts`), and pass on only what is new. */
type ReplayFilter = { write(output: Output): void } | undefined;

export class AttemptOutput {
  /** Created by the first output. */
  writer: OutputWriter | undefined;
  readonly #input: OutputInput;
  #isClosed = false;

  constructor(input: OutputInput) {
    this.#input = input;
  }

  /**
   * Writes output from outside of steps, unless an earlier attempt has written it.
   *
   * @param steps only if they are loaded, or being loaded
   * @param loadSteps only while the handler can still call a step
   */
  writeOnce(
    output: Output,
    steps: ReplayFilter,
    loadSteps: (() => ReplayFilter) | undefined,
  ): void {
    const filter = steps ?? (this.#input.lease.mayReplay ? loadSteps?.() : undefined);
    if (filter !== undefined) return filter.write(output);
    // The job may move to another invocation before its first step, so even a log line before it must record its position.
    // Otherwise the replay would not recognise the line.
    const needsPosition = output.kind === 'log' && loadSteps !== undefined;
    this.write(needsPosition ? { ...output, after_call: '', is_alone: true } : output);
  }

  write(output: Output): void {
    const { ports, job, lease, store, handlerLog, getUntil, onCancel } = this.#input;
    if (output.kind === 'log')
      createJobLog(handlerLog, job)[output.name]?.(output.value, output.fields);
    if (store === undefined || this.#isClosed) return;
    this.writer ??= new OutputWriter({
      ...ports,
      append: (chunks) => store.append(lease, chunks),
      lease,
      intervalMs: store.intervalMs,
      getUntil,
      onCancel,
    });
    this.writer.write(output);
  }

  /** From now on, only the app's logger gets what the handler writes. */
  close(): void {
    this.#isClosed = true;
    this.writer?.close();
  }
}

export function createJobLog(log: Logger, { job_id, queue, type, attempt }: ClaimedJob): Logger {
  return logWith(log, { job_id, queue, type, attempt });
}
