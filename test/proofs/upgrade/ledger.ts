/** Phases of the run, in order. */
export const PHASES = [
  'old alone',
  'migration refused',
  'migration',
  'index',
  'old on new',
  'side by side',
  'new alone',
  'rollback',
] as const;
export type Phase = (typeof PHASES)[number];

/** Records which jobs producers were promised, and all errors that callers saw. */
export class Ledger {
  phase: Phase = 'old alone';
  /** Accepted jobs: id and queue. */
  readonly accepted = new Map<string, string>();
  appended = 0;
  /** Errors that callers retried, by phase and name. */
  readonly retried = new Map<string, number>();
  /** The longest call per phase and kind of call, in milliseconds. */
  readonly longest = new Map<string, number>();
  readonly calls = new Map<Phase, number>();
  readonly #last = new Map<string, string>();
  readonly #faults = new Map<string, number>();

  /** Each fault once, with the number of times. */
  get faults(): readonly string[] {
    return [...this.#faults].map(([text, times]) => (times === 1 ? text : `${text} (${times}×)`));
  }

  fault(text: string): void {
    this.#faults.set(text, (this.#faults.get(text) ?? 0) + 1);
  }

  accept(queue: string, ids: readonly string[]): void {
    for (const id of ids) {
      this.accepted.set(id, queue);
      this.#last.set(queue, id);
    }
  }

  /** The last accepted job of each queue. */
  *recent(): Generator<string> {
    yield* this.#last.values();
  }

  retry(name: string): void {
    const key = `${this.phase}: ${name}`;
    this.retried.set(key, (this.retried.get(key) ?? 0) + 1);
  }

  /** Measures a call, and counts it for the phase in which it began. */
  async timed<Value>(kind: string, call: () => Promise<Value>): Promise<Value> {
    const { phase } = this;
    const began = performance.now();
    try {
      return await call();
    } finally {
      const key = `${phase}: ${kind}`;
      this.longest.set(key, Math.max(this.longest.get(key) ?? 0, performance.now() - began));
      this.calls.set(phase, (this.calls.get(phase) ?? 0) + 1);
    }
  }
}

/** SQLSTATEs after which a retry may succeed. The statement changed nothing. */
export const CONTENTION: readonly string[] = ['40001', '40P01', '55P03'];
