/** The rules that every history must follow. */
export const HISTORY_RULES = {
  leases_overlap: 'no two valid leases of a job overlap',
  tokens_grow: 'each claim of a job has a higher fencing token than the last',
  accepted_is_kept:
    'every accepted job is in one place: live, dead, waiting for a person, or finished',
  ends_once: 'a job ends once, and does not change afterwards',
  no_lost_reports: 'a report under a lost lease is not accepted',
  attempt_budget: 'every attempt is counted, and no job has more than it may have',
  ordering_key: 'jobs with the same ordering key run in order',
  dedup_key: 'a dedup key has at most one live job',
  unique_key: 'a unique key has at most one job of a type',
  debounce: 'a debounced job is due by the longest wait of the first job that it replaces',
  expiry: 'no attempt starts after its job has expired, and no job expires early or half done',
  aggregate_order: 'events of an aggregate are published and applied in order, and none is lost',
  shard_leases:
    'a relay cannot mark events of a shard that another relay has claimed since, except its own slow sends',
  effects_once: 'an effect recorded with a job, a step or an event exists once',
  steps_stay: 'a finished step never changes, and a finished iteration gets no more steps',
  waits_end: 'a job wakes when its signal has arrived, or its last child has ended',
  signals_once: 'a signal ends at most one wait',
  children_match: 'children exist together with their step, and their parent knows their state',
  questions: 'only people get a question, and only while its job waits for the answer',
  on_dead_once:
    'each death of a job with onDead adds one job, in the same commit; nothing else does',
  on_dead_is_free: 'an onDead job has no keys, no parent and no onDead',
  log_rebuilds_state: 'the tables can be rebuilt from the event log alone',
  nothing_left_behind: 'when workers find no more jobs, no due job is left',
} as const;

export type HistoryRule = keyof typeof HISTORY_RULES;

/** A rule, what to say of a job that breaks it, and a query for the ids of such jobs. */
export type Check<Rule = HistoryRule> = readonly [rule: Rule, text: string, query: string];

export interface HistoryFault {
  readonly rule: HistoryRule;
  /** The id of the job. Null if the fault is in an event or a key. */
  readonly job: string | null;
  readonly text: string;
}

export interface HistoryReport {
  readonly jobs: number;
  /** Rows of the event log. */
  readonly events: number;
  /** Ended attempts. */
  readonly attempts: number;
  readonly claims: number;
  /** Claims by people. */
  readonly holds: number;
  /** Attempts that ended with a wait or a pause. */
  readonly suspensions: number;
  /** Expired leases. */
  readonly expiries: number;
  readonly live: number;
  readonly dead: number;
  /** Jobs that need a person, or that a person holds. */
  readonly escalated: number;
  readonly succeeded: number;
  readonly cancelled: number;
  /** Events of the outbox: all, and those that were published or skipped. */
  readonly appended: number;
  readonly published: number;
  /** Events that consumers have recorded. */
  readonly consumed: number;
  /** The first faults; `faultCount` counts all. */
  readonly faults: readonly HistoryFault[];
  readonly faultCount: number;
}

/** Collects the counts and the first faults. A broken history may have as many faults as jobs. */
export class ReportBuilder {
  readonly counts = {
    jobs: 0,
    events: 0,
    attempts: 0,
    claims: 0,
    holds: 0,
    suspensions: 0,
    expiries: 0,
    live: 0,
    dead: 0,
    escalated: 0,
    succeeded: 0,
    cancelled: 0,
    appended: 0,
    published: 0,
    consumed: 0,
  };
  readonly #faults: HistoryFault[] = [];
  readonly #most: number;
  #faultCount = 0;

  constructor(most: number) {
    this.#most = most;
  }

  fault(rule: HistoryRule, job: string | null, text: string): void {
    this.#faultCount += 1;
    if (this.#faults.length < this.#most) this.#faults.push({ rule, job, text });
  }

  report(): HistoryReport {
    return { ...this.counts, faults: this.#faults, faultCount: this.#faultCount };
  }
}
