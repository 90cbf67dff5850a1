import { utf8Bytes } from '../../json/json-size.ts';
import { MAX_RESULT_BYTES } from '../../limits.ts';
import type { CompleteOutcome } from '../../queue/leases/complete-outcome.ts';
import type { CompleteInput } from '../../queue/leases/complete.ts';
import { isRefusal } from '../refusal.ts';
import type { RunOperations } from '../run-operations.ts';

export interface SuccessCalls {
  readonly operations: RunOperations;
  /** Reports many successes in one call. Returns their outcomes in the same order. */
  readonly completeAll: (reports: readonly CompleteInput[]) => Promise<readonly CompleteOutcome[]>;
}

export interface SuccessBuffer {
  /** Ends after the next `flush`. If that gets no answer, this rejects, and the caller repeats its report as usual. */
  add(report: CompleteInput): Promise<CompleteOutcome>;
  flush(): void;
}

/** Collects reports of success and sends them in one call. Their results together are never larger than one result may be. */
export function createSuccessBuffer({ operations, completeAll }: SuccessCalls): SuccessBuffer {
  const waiting: { report: CompleteInput; resolve: (end: Promise<CompleteOutcome>) => void }[] = [];
  let bytes = 0;
  const flush = (): void => {
    const sent = waiting.splice(0);
    bytes = 0;
    if (sent.length === 0) return;
    const answer = completeAll(sent.map(({ report }) => report)).catch((error: unknown) => {
      if (!isRefusal(error)) throw error;
      // One report may have caused the refusal. Without outcomes, each job reports alone.
      return [];
    });
    for (const [at, { report, resolve }] of sent.entries()) {
      resolve(answer.then((ends) => ends[at] ?? operations.complete(report)));
    }
  };
  return {
    flush,
    add: (report) => {
      const size = utf8Bytes(JSON.stringify(report.result ?? null));
      if (bytes + size > MAX_RESULT_BYTES) flush();
      bytes += size;
      return new Promise((resolve) => void waiting.push({ report, resolve }));
    },
  };
}
