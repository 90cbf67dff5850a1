import type { EventRow } from './job-rows.ts';
import type { HistoryRule } from './report.ts';

interface ReplayedStep {
  readonly state: string;
  readonly iterations: number;
  /** Whether it may have happened, although it is not done. */
  readonly uncertain: boolean;
}

/** Computes the recorded steps of one job from its log alone. */
export class StepReplay {
  /** In the order in which they were first recorded. */
  readonly byName = new Map<string, ReplayedStep>();
  readonly #fault: (rule: HistoryRule, text: string) => void;

  constructor(fault: (rule: HistoryRule, text: string) => void) {
    this.#fault = fault;
  }

  record({ details }: EventRow): void {
    const name = String(details?.['name']);
    const state = String(details?.['state']);
    const before = this.byName.get(name);
    if (before?.state === 'done' || before?.state === 'failed') {
      this.#fault('steps_stay', `step ${name} became ${state} after it was ${before.state}`);
    }
    const [, loop, iteration] = /^(.+)\/(\d+)\/[^/]+$/.exec(name) ?? [];
    if (loop !== undefined && Number(iteration) !== (this.byName.get(loop)?.iterations ?? 0)) {
      this.#fault('steps_stay', `step ${name} was recorded outside of its iteration`);
    }
    const endsIteration = details?.['kind'] === 'loop';
    for (const other of endsIteration ? this.byName.keys() : []) {
      if (other.startsWith(`${name}/`)) this.byName.delete(other);
    }
    this.byName.set(name, {
      state,
      iterations: (before?.iterations ?? 0) + Number(endsIteration),
      uncertain: state === 'begun' || (state === 'failed' && before?.state === 'begun'),
    });
  }

  /** A retry by a person forgets errors, and all steps from `fromStep` on. Uncertain steps stay. */
  reset(fromStep: unknown): void {
    let forget = false;
    for (const [name, step] of this.byName) {
      forget ||= name === fromStep;
      if (step.uncertain) this.byName.set(name, { ...step, state: 'begun' });
      else if (forget || ['failed', 'retrying'].includes(step.state)) this.byName.delete(name);
    }
  }
}
