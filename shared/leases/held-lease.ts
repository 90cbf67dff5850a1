import type { ClaimedJob, Lease, LeaseArgs, Seen } from './store.ts';

type Claim = Pick<
  ClaimedJob,
  'job_id' | 'fencing_token' | 'claim_id' | 'origin' | 'is_first_lease' | 'has_steps'
>;

/**
 * The worker's handle on an attempt's lease. Steps, output, transactions and the report are all written under this lease. It
 * tracks the writes that the database has acknowledged, so that each new write can specify the earlier writes it depends on
 * (`leases/fence.sql`).
 *
 * Handlers see the three public fields as `ctx.lease`. The getters provide the SQL arguments for each write.
 */
export class HeldLease implements Lease, LeaseArgs {
  readonly jobId: string;
  readonly owner: string;
  readonly fencingToken: string;
  readonly #claim: Claim;
  #state: 'held' | 'committing' | 'given_up' = 'held';
  #seen: Seen | undefined;

  constructor(claim: Claim, owner: string) {
    this.jobId = claim.job_id;
    this.owner = owner;
    this.fencingToken = claim.fencing_token;
    this.#claim = claim;
  }

  get job_id(): string {
    return this.jobId;
  }

  get fencing_token(): string {
    return this.fencingToken;
  }

  get claim_id(): string | undefined {
    return this.#claim.claim_id;
  }

  /**
   * The writes acknowledged so far. Each new write sends this, and the database rejects it if any of them are missing. After
   * `giveUp`, we deliberately include a step that can't exist, so that every write fails even if the lease is still valid.
   */
  get seen(): Seen | undefined {
    return this.#state === 'given_up' ? { ...this.#seen, position: 0, name: '' } : this.#seen;
  }

  /** Where the job came from, such as a parent job. */
  get origin(): Claim['origin'] {
    return this.#claim.origin;
  }

  /**
   * True if the job may already have stored steps or output. They usually come from an earlier attempt, but an undo job is
   * created with a step.
   */
  get mayReplay(): boolean {
    return this.#claim.is_first_lease !== true || this.#claim.has_steps === true;
  }

  /** True while the handler is just waiting for `ctx.transaction` or `ctx.finish` to commit. */
  get isCommitting(): boolean {
    return this.#state === 'committing';
  }

  set isCommitting(isCommitting: boolean) {
    if (this.#state !== 'given_up') this.#state = isCommitting ? 'committing' : 'held';
  }

  noteSeen(seen: Seen): void {
    if (this.#state !== 'given_up') this.#seen = { ...this.#seen, ...seen };
  }

  /** Marks the lease as ended, so that nothing more can be written under it even if a database failover restores it. */
  giveUp(): void {
    this.#state = 'given_up';
  }
}
