/**
 * What the attempts of one job have in common, and the rules that span them. The witness learns from the handler what that has
 * done and seen, so it does not share a mistake of the worker's own bookkeeping. Names are full names, with their iterations.
 */
import type { Counts } from '../runner.ts';

export class Witness {
  readonly faults: string[] = [];
  readonly lines: string[] = [];
  readonly counts: Counts = {};
  /** The first outcome that any attempt has seen for a part. */
  readonly outcomes = new Map<string, string>();
  /** The steps and waits that must not run again. */
  readonly finished = new Set<string>();
  /** The outcomes that a Retry may change, unless they are built on: the errors of leaves, and all outcomes of groups. */
  readonly revocable = new Set<string>();
  /** The outcomes after which the handler has made a call, and those for which such a call has had an effect. */
  readonly followed = new Set<string>();
  readonly builtOn = new Set<string>();
  readonly runs = new Map<string, number>();
  /** The failed runs of each step, in attempts that neither crashed nor were shut down. */
  readonly failures = new Map<string, number>();
  /** The branches of `ctx.race` in which each call stands, and the branches that have lost. */
  readonly branches = new Map<string, readonly string[]>();
  readonly losers = new Set<string>();
  /** The words that the job's stream must have in the end. */
  readonly words = new Set<string>();
  /** Whether a person has retried the job. From then on, its steps work. */
  isMended = false;
  isOutageOver = false;
  readonly #getElapsedMs: () => number;

  constructor(getElapsedMs: () => number) {
    this.#getElapsedMs = getElapsedMs;
  }

  log(line: string): void {
    this.lines.push(`${String(Math.round(this.#getElapsedMs())).padStart(7)} ${line}`);
  }

  fault(text: string): void {
    this.log(`FAULT ${text}`);
    this.faults.push(text);
  }

  count(what: string): number {
    this.log(`(${what})`);
    return (this.counts[what] = (this.counts[what] ?? 0) + 1);
  }

  /** Returns whether no attempt has seen an outcome of it before. */
  see(name: string, outcome: string): boolean {
    const first = this.outcomes.get(name);
    this.log(`sees ${name}: ${outcome}`);
    if (first === undefined) this.outcomes.set(name, outcome);
    else if (first !== outcome)
      this.fault(`another outcome: ${name} had ${first}, and now ${outcome}`);
    return first === undefined;
  }

  /** The function of a step begins. Returns the number of this run. */
  run(step: string, attempts: number): number {
    const count = (this.runs.get(step) ?? 0) + 1;
    this.runs.set(step, count);
    this.log(`runs ${step}`);
    if (this.finished.has(step) || this.outcomes.has(step)) this.fault(`ran again: ${step}`);
    if (step === 'ship' && this.finished.has('refund')) this.fault('another branch: ship runs');
    if (this.hasLost(step)) this.fault(`not withdrawn: ${step} runs`);
    if ((this.failures.get(step) ?? 0) >= attempts)
      this.fault(`too many runs: ${step} has ${attempts} attempts`);
    return count;
  }

  hasLost(name: string): boolean {
    const branches = this.branches.get(toCall(name)) ?? [];
    return branches.some((branch) => this.losers.has(branch));
  }

  /** A person has retried the job. `failed` are the steps that had a checkpointed error, which the handler may not have seen. */
  retry(failed: readonly string[]): void {
    this.isMended = true;
    this.failures.clear();
    for (const name of [...this.revocable, ...failed]) {
      if (this.builtOn.has(name)) continue;
      this.outcomes.delete(name);
      this.finished.delete(name);
      this.revocable.delete(name);
      this.followed.delete(name);
    }
  }
}

/** `ctx.call` has two rows. Returns the name of the call that a row belongs to. */
export function toCall(row: string): string {
  return row.replace(/\/joined$/, '');
}
