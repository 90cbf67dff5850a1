import type { ClaimedJob, Lease, LeaseArgs, Seen } from './store.ts';

type Claim = Pick<
  ClaimedJob,
  'job_id' | 'fencing_token' | 'claim_id' | 'origin' | 'is_first_lease' | 'has_steps'
>;

/**
 * The lease of one attempt, as its worker holds it. Steps, output, transactions and the report all write under it, and it
 * remembers what the database has acknowledged, so that each write can say what it builds on (`leases/fence.sql`).
 *
 * A handler sees its three plain fields as `ctx.lease`. The getters are the arguments of a write.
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

  /** After `giveUp`, this names a step that cannot exist, so the database rejects every write even if the lease is still valid there. */
  get seen(): Seen | undefined {
    return this.#state === 'given_up' ? { ...this.#seen, position: 0, name: '' } : this.#seen;
  }

  /** What added the job. */
  get origin(): Claim['origin'] {
    return this.#claim.origin;
  }

  /** Whether an earlier attempt may have stored steps or output. An undo has a step from its start. */
  get mayReplay(): boolean {
    return this.#claim.is_first_lease !== true || this.#claim.has_steps === true;
  }

  /** Whether the handler only waits for the `commit` of `ctx.transaction` or `ctx.finish`. */
  get isCommitting(): boolean {
    return this.#state === 'committing';
  }

  set isCommitting(isCommitting: boolean) {
    if (this.#state !== 'given_up') this.#state = isCommitting ? 'committing' : 'held';
  }

  noteSeen(seen: Seen): void {
    if (this.#state !== 'given_up') this.#seen = { ...this.#seen, ...seen };
  }

  /** The lease has ended as far as we know. If a failover brings it back, nothing more may be written under it. */
  giveUp(): void {
    this.#state = 'given_up';
  }
}
