/**
 * A small model of what the routines promise, in plain data. It does not predict which job a claim takes, only which
 * jobs it may take. It predicts everything else exactly.
 */
export type ModelState =
  'pending' | 'running' | 'expired' | 'dead' | 'escalated' | 'succeeded' | 'cancelled';
/** The lease of a person on an escalated job. */
export type Hold = 'none' | 'held' | 'expired';

export interface ModelJob {
  readonly id: string;
  readonly seq: number;
  readonly key: string | null;
  readonly dedup: string | null;
  readonly maxAttempts: number;
  state: ModelState;
  attempt: number;
  token: number;
  unknownFailures: number;
  expiries: number;
  manual_retries: number;
  /** Waits for an earlier job of its ordering key. */
  parked: boolean;
  /** The job whose dedup key it takes over, until that one's cancel has ended it. */
  after: ModelJob | undefined;
  /** Due in the future. */
  delayed: boolean;
  cancel_requested: boolean;
  owner: string | null;
  /** For escalated jobs: whether a person holds it. */
  hold: Hold;
  /** Order in which jobs escalated. */
  escalatedAt: number;
  /** The note of the person who sent the job back. */
  note: string | null;
}

export const MAX_ERRORS = 2;

export class Model {
  readonly jobs = new Map<string, ModelJob>();
  paused = false;
  /** After this many failures, a job needs a person. Null: the queue does not escalate. */
  readonly escalateAfter: number | null;
  #seq = 0;

  constructor(escalateAfter: number | null = null) {
    this.escalateAfter = escalateAfter;
  }

  get live(): ModelJob[] {
    return [...this.jobs.values()].filter((job) =>
      ['pending', 'running', 'expired'].includes(job.state),
    );
  }

  holderOfDedup(dedup: string): ModelJob | undefined {
    return this.live.findLast((job) => job.dedup === dedup);
  }

  add(
    id: string,
    options: { key: string | null; dedup: string | null; maxAttempts: number; delayed: boolean },
  ): void {
    this.#seq += 1;
    const after = options.dedup === null ? undefined : this.holderOfDedup(options.dedup);
    this.jobs.set(id, {
      id,
      seq: this.#seq,
      key: options.key,
      dedup: options.dedup,
      maxAttempts: options.maxAttempts,
      state: 'pending',
      attempt: 0,
      token: 0,
      unknownFailures: 0,
      expiries: 0,
      manual_retries: 0,
      parked: options.key !== null || after !== undefined,
      after,
      delayed: options.delayed,
      cancel_requested: false,
      owner: null,
      hold: 'none',
      escalatedAt: 0,
      note: null,
    });
    this.#unpark(options.key);
  }

  /** The jobs that a claim may take now. */
  get claimable(): ModelJob[] {
    if (this.paused) return [];
    return this.live.filter(
      (job) =>
        (job.state === 'pending' && !job.parked && !job.delayed) || this.#claimableAfterExpiry(job),
    );
  }

  #claimableAfterExpiry(job: ModelJob): boolean {
    return job.state === 'expired' && this.settlementOf(job) === 'claim';
  }

  /** What happens to a job with an expired lease when a claim or the tick finds it. */
  settlementOf(job: ModelJob): 'cancelled' | 'dead' | 'escalated' | 'claim' | 'pending' {
    if (job.cancel_requested) return 'cancelled';
    if (this.#isSpent(job)) return this.#exhausted;
    return job.expiries === 0 ? 'claim' : 'pending';
  }

  /** Settles an expired lease. The tick also returns a job to pending after its first expiry. */
  settle(job: ModelJob): void {
    switch (this.settlementOf(job)) {
      case 'cancelled':
        this.#end(job, 'cancelled');
        break;
      case 'dead':
      case 'escalated':
        this.#end(job, this.#exhausted);
        break;
      case 'claim':
      case 'pending':
        this.#putBack(job, { attempt: job.attempt, expiries: job.expiries + 1, delayed: false });
    }
  }

  claim(job: ModelJob, owner: string): void {
    if (job.state === 'expired') job.expiries += 1;
    job.state = 'running';
    job.attempt += 1;
    job.token += 1;
    job.owner = owner;
  }

  complete(job: ModelJob): 'succeeded' | 'cancelled' {
    const end = job.cancel_requested ? 'cancelled' : 'succeeded';
    this.#end(job, end);
    return end;
  }

  fail(
    job: ModelJob,
    failureClass: 'permanent' | 'transient' | 'unknown',
  ): 'retrying' | 'dead' | 'escalated' | 'cancelled' {
    if (failureClass === 'unknown') job.unknownFailures += 1;
    if (job.cancel_requested) {
      this.#end(job, 'cancelled');
      return 'cancelled';
    }
    const spent =
      failureClass === 'permanent' ||
      this.#isSpent(job) ||
      (this.escalateAfter === null &&
        failureClass === 'unknown' &&
        job.unknownFailures >= MAX_ERRORS);
    if (spent) {
      this.#end(job, this.#exhausted);
      return this.#exhausted;
    }
    this.#putBack(job, { attempt: job.attempt, expiries: 0, delayed: false });
    return 'retrying';
  }

  /** The worker asks a person. */
  ask(job: ModelJob): 'escalated' | 'cancelled' {
    const end = job.cancel_requested ? 'cancelled' : 'escalated';
    this.#end(job, end);
    return end;
  }

  /** The job that a person gets next: the one that has waited longest and that no other person holds. */
  get nextForPeople(): ModelJob | undefined {
    return [...this.jobs.values()]
      .filter((job) => job.state === 'escalated' && job.hold !== 'held')
      .toSorted((a, b) => a.escalatedAt - b.escalatedAt)[0];
  }

  takeEscalated(job: ModelJob, owner: string): void {
    Object.assign(job, { hold: 'held', owner, token: job.token + 1, attempt: job.attempt + 1 });
  }

  /** Each claim by a person first ends the expired leases of people. */
  settlePeople(): void {
    for (const job of this.jobs.values()) if (job.hold === 'expired') this.release(job);
  }

  cancelHeld(job: ModelJob): 'cancelled' {
    this.#end(job, 'cancelled');
    return 'cancelled';
  }

  release(job: ModelJob): 'escalated' | 'cancelled' {
    if (job.cancel_requested) return this.cancelHeld(job);
    Object.assign(job, { hold: 'none', owner: null, attempt: job.attempt - 1 });
    return 'escalated';
  }

  sendBack(job: ModelJob, note: string): 'queued' | 'cancelled' | 'dedup_key_taken' {
    if (job.cancel_requested) return this.cancelHeld(job);
    if (job.dedup !== null && this.holderOfDedup(job.dedup) !== undefined) return 'dedup_key_taken';
    this.#revive(job, note);
    return 'queued';
  }

  giveBack(job: ModelJob, delayed: boolean): 'scheduled' | 'queued' | 'cancelled' {
    if (job.cancel_requested) {
      this.#end(job, 'cancelled');
      return 'cancelled';
    }
    this.#putBack(job, { attempt: job.attempt - 1, expiries: job.expiries, delayed });
    return delayed ? 'scheduled' : 'queued';
  }

  cancel(job: ModelJob): 'cancelled' | 'cancel_requested' | 'already_ended' {
    if (job.state === 'running' || job.hold === 'held') {
      job.cancel_requested = true;
      return 'cancel_requested';
    }
    if (['pending', 'expired', 'escalated'].includes(job.state)) {
      this.#end(job, 'cancelled');
      return 'cancelled';
    }
    return this.cancelDead(job) === 'cancelled' ? 'cancelled' : 'already_ended';
  }

  retry(job: ModelJob): 'retried' | 'dedup_key_taken' | 'not_dead' {
    const isFree = job.state === 'escalated' && job.hold !== 'held';
    if (job.state !== 'dead' && !isFree) return 'not_dead';
    if (job.dedup !== null && this.holderOfDedup(job.dedup) !== undefined) return 'dedup_key_taken';
    this.#revive(job, null);
    return 'retried';
  }

  #revive(job: ModelJob, note: string | null): void {
    Object.assign(job, {
      state: 'pending',
      hold: 'none',
      note,
      attempt: 0,
      unknownFailures: 0,
      expiries: 0,
      manual_retries: job.manual_retries + 1,
      parked: job.key !== null,
      delayed: false,
      cancel_requested: false,
      owner: null,
    });
    this.#unpark(job.key);
  }

  cancelDead(job: ModelJob): 'cancelled' | 'not_dead' {
    if (job.state !== 'dead') return 'not_dead';
    job.state = 'cancelled';
    this.#unpark(job.key);
    return 'cancelled';
  }

  #putBack(job: ModelJob, to: { attempt: number; expiries: number; delayed: boolean }): void {
    Object.assign(job, { state: 'pending', owner: null, ...to });
  }

  #isSpent(job: ModelJob): boolean {
    return job.attempt >= Math.min(job.maxAttempts, this.escalateAfter ?? Infinity);
  }

  get #exhausted(): 'dead' | 'escalated' {
    return this.escalateAfter === null ? 'dead' : 'escalated';
  }

  #end(job: ModelJob, state: 'dead' | 'escalated' | 'succeeded' | 'cancelled'): void {
    this.#seq += 1;
    Object.assign(job, { state, hold: 'none', owner: null, parked: false, escalatedAt: this.#seq });
    for (const next of this.live.filter(({ after }) => after === job)) {
      Object.assign(next, { after: undefined, parked: next.key !== null });
      this.#unpark(next.key);
    }
    this.#unpark(job.key);
  }

  /** Releases the first job of a key, unless another job of the key is open, or a dead or escalated one blocks it. */
  #unpark(key: string | null): void {
    if (key === null) return;
    const ofKey = [...this.jobs.values()].filter((job) => job.key === key);
    if (ofKey.some((job) => job.state === 'dead' || job.state === 'escalated')) return;
    const live = ofKey.filter((job) => ['pending', 'running', 'expired'].includes(job.state));
    if (live.some((job) => !job.parked)) return;
    const next = live.sort((a, b) => a.seq - b.seq)[0];
    if (next !== undefined && next.after === undefined) next.parked = false;
  }
}
