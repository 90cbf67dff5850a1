/** Routes an attempt's logs, progress and streams, and drops the duplicates that a replay produces. */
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
  /** The logger that receives a copy of each line the handler logs. */
  readonly handlerLog: Logger;
  /** Returns the deadline for retrying a failed write, in milliseconds on the local clock. */
  readonly getUntil: () => number;
  readonly onCancel: () => void;
}

/** Forwards only output that earlier attempts haven't already written. Implemented in `steps/replay.ts`. */
type ReplayFilter = { write(output: Output): void } | undefined;

export class AttemptOutput {
  /** Created lazily on the first write. */
  writer: OutputWriter | undefined;
  readonly #input: OutputInput;
  #isClosed = false;

  constructor(input: OutputInput) {
    this.#input = input;
  }

  /**
   * Writes output that was produced outside a step, unless an earlier attempt already wrote it.
   *
   * @param steps the attempt's steps, if they are loaded or loading
   * @param loadSteps loads the steps. Undefined if the handler can't call any more steps
   */
  writeOnce(
    output: Output,
    steps: ReplayFilter,
    loadSteps: (() => ReplayFilter) | undefined,
  ): void {
    const filter = steps ?? (this.#input.lease.mayReplay ? loadSteps?.() : undefined);
    if (filter !== undefined) return filter.write(output);
    // `after_call: ''` records that this line was logged before any step. If the job moves to another invocation before its first
    // step, the handler starts over, and this marker stops the line from being logged twice.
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

  /** Stops storing output. Anything that the handler logs after this only goes to the app's logger. */
  close(): void {
    this.#isClosed = true;
    this.writer?.close();
  }
}

export function createJobLog(log: Logger, { job_id, queue, type, attempt }: ClaimedJob): Logger {
  return logWith(log, { job_id, queue, type, attempt });
}
