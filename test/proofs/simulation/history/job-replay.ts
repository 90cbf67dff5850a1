import type { EventRow } from './job-rows.ts';
import {
  STEPS,
  STEPS_OF_ASKING,
  STEPS_OF_PEOPLE,
  type ReplayState,
  type Step,
} from './job-steps.ts';
import type { HistoryRule } from './report.ts';
import { StepReplay } from './step-replay.ts';

/** An ended attempt, as the log describes it. */
export interface EndedAttempt {
  readonly token: number;
  readonly attempt: number;
  readonly owner: string;
  readonly outcome: string;
}

type Fault = (rule: HistoryRule, text: string) => void;

/** Tolerance for times that the log stores as text. */
const ROUNDING_MS = 2;
const ENDED: readonly ReplayState[] = ['succeeded', 'cancelled'];

/** States in which a worker or a person holds the job. */
const HELD: readonly ReplayState[] = ['running', 'held'];

/** The attempts that a job may have, as far as they are known. */
export interface Budget {
  readonly attempts: number | undefined;
  /** If its queue escalates: the number of failures after which the job needs a person. */
  readonly escalateAfter: number | null | undefined;
}

/** Computes the state of one job from its log alone. It reports impossible events to `fault` and continues. */
export class JobReplay {
  state: ReplayState = 'none';
  token = 0;
  attempt = 0;
  owner: string | null = null;
  manualRetries = 0;
  unknownFailures = 0;
  claims = 0;
  /** Claims by people. */
  holds = 0;
  expiries = 0;
  cancelRequested = false;
  /** Whether it was added to wait for the end of the job that it replaces. */
  follows = false;
  /** Whether its keys have released it. */
  unparked = false;
  /** End of its lease, in milliseconds since 1970. */
  leaseUntil = 0;
  readonly ended: EndedAttempt[] = [];
  readonly steps: StepReplay;
  readonly #fault: Fault;
  readonly #graceMs: number;
  #before = '';

  /**
   * @param graceMs how long after the end of its lease a report may be dated, because the clock is read again after
   *   the lease was checked
   */
  constructor(fault: Fault, graceMs: number) {
    this.#fault = fault;
    this.steps = new StepReplay(fault);
    this.#graceMs = graceMs;
  }

  add(event: EventRow, budget: Budget): void {
    const { type } = event;
    const byPerson = event.details?.['lane'] === 'human';
    const wasDead = type === 'cancelled' && event.details?.['state'] === 'dead';
    const step = this.#stepOf(wasDead ? 'cancelled_dead' : type, byPerson);
    if (step === undefined) return this.#fault('log_rebuilds_state', `unknown event ${type}`);
    const mayBeCancelled =
      type !== 'cancelled' || this.state !== 'succeeded' || this.#isCancelRequested();
    if (!step.from.includes(this.state) || !mayBeCancelled) this.#impossible(event, step);
    if (step.report === true) this.#checkReport(event);
    if (step.outcome !== undefined && HELD.includes(this.state)) {
      const { token, owner, attempt } = this;
      this.ended.push({ token, attempt, owner: owner ?? '', outcome: step.outcome });
    }
    if (byPerson && type === 'claimed') this.#claimAsPerson(event);
    else this.#apply(event, budget);
    if (step.to !== undefined) this.state = step.to;
    if (!HELD.includes(this.state)) this.owner = null;
    this.#before = type;
  }

  #stepOf(type: string, byPerson: boolean): Step | undefined {
    if (byPerson) return STEPS_OF_PEOPLE[type];
    const asked = this.state === 'running' ? STEPS_OF_ASKING[type] : undefined;
    return asked ?? STEPS[type];
  }

  #isCancelRequested(): boolean {
    return this.cancelRequested && this.#before === 'completed';
  }

  #apply(event: EventRow, budget: Budget): void {
    switch (event.type) {
      case 'created':
        this.follows = event.details?.['after'] !== undefined;
        return;
      case 'claimed':
        return this.#claim(event, budget);
      case 'heartbeat':
      case 'progressed':
        this.leaseUntil = Date.parse(text(event.details?.['lease_expires_at']));
        return;
      case 'cancel_requested':
        this.cancelRequested = true;
        return;
      case 'snoozed':
      case 'released':
      case 'suspended':
        return this.#giveAttemptBack(event);
      case 'failed':
        if (event.details?.['class'] === 'unknown') this.unknownFailures += 1;
        return;
      case 'lease_expired':
        this.expiries += 1;
        if (this.state === 'held') this.#giveAttemptBack(event);
        if (event.at + ROUNDING_MS < this.leaseUntil) {
          const early = Math.round(this.leaseUntil - event.at);
          this.#fault('leases_overlap', `lease ${this.token} was ended ${early} ms too early`);
        }
        return;
      case 'retried':
        this.steps.reset(event.details?.['from_step']);
        this.manualRetries += 1;
        this.attempt = 0;
        this.unknownFailures = 0;
        this.cancelRequested = false;
        this.follows = false;
        this.unparked = false;
        return;
      case 'unparked':
        this.unparked = true;
        return;
      case 'step':
        return this.#recordStep(event);
      case 'step_resolved':
        return this.steps.record(event);
      default:
    }
  }

  #claimAsPerson({ at, token, actor, details }: EventRow): void {
    this.holds += 1;
    this.attempt += 1;
    this.#raiseToken(token);
    this.owner = actor;
    this.leaseUntil = at + Number(details?.['lease_seconds']) * 1000;
  }

  #raiseToken(token: number | null): void {
    const newToken = token ?? 0;
    if (newToken <= this.token)
      this.#fault('tokens_grow', `claimed under ${newToken} after ${this.token}`);
    this.token = newToken;
  }

  #claim({ at, token, actor, details }: EventRow, budget: Budget): void {
    this.claims += 1;
    this.#raiseToken(token);
    this.attempt += 1;
    this.owner = actor;
    this.leaseUntil = at + Number(details?.['lease_seconds']) * 1000;
    const attempt = Number(details?.['attempt']);
    if (attempt !== this.attempt) {
      this.#fault(
        'attempt_budget',
        `claim ${token} says attempt ${attempt}, but the log has ${this.attempt}`,
      );
      this.attempt = attempt;
    }
    const { attempts = Infinity, escalateAfter } = budget;
    if (this.attempt > attempts) {
      this.#fault('attempt_budget', `attempt ${this.attempt} of ${attempts}`);
    }
    if (this.attempt > (escalateAfter ?? Infinity)) {
      const late = `attempt ${this.attempt}, but the job needed a person after ${escalateAfter}`;
      this.#fault('attempt_budget', late);
    }
  }

  #checkReport({ type, at, token, actor, details }: EventRow): void {
    if (!HELD.includes(this.state)) return; // already reported
    const lost = (why: string): void => this.#fault('no_lost_reports', `${type}: ${why}`);
    if (token !== this.token) lost(`under token ${token}, the job was claimed under ${this.token}`);
    if (actor !== this.owner) lost(`by ${actor}, the job was claimed by ${this.owner}`);
    if (at > this.leaseUntil + ROUNDING_MS + this.#graceMs) {
      lost(`${Math.round(at - this.leaseUntil)} ms after the lease ran out`);
    }
    const texts = ['question', 'note', 'progress', 'reason', 'name'].map((what) => details?.[what]);
    const signed = texts.map(signedToken).find((token) => token !== undefined);
    if (signed !== undefined && signed !== this.token) {
      lost(`sent under token ${signed}, but accepted for token ${this.token}`);
    }
  }

  /** A cancelled job ends with this attempt, so the attempt counts. */
  #giveAttemptBack(event: EventRow): void {
    if (event.next_state !== 'cancelled') this.attempt -= 1;
  }

  /** Progress gives the job its attempts back. */
  #recordStep(event: EventRow): void {
    this.steps.record(event);
    this.leaseUntil = Date.parse(text(event.details?.['lease_expires_at']));
    if (['begun', 'retrying'].includes(text(event.details?.['state']))) return;
    this.attempt = 1;
    this.unknownFailures = 0;
  }

  #impossible({ type, token }: EventRow, step: Step): void {
    const after = `${type} (token ${token}) after the job was ${this.state} (token ${this.token})`;
    if (type === 'claimed' && HELD.includes(this.state)) this.#fault('leases_overlap', after);
    else if (ENDED.includes(this.state)) this.#fault('ends_once', after);
    else if (step.report === true) this.#fault('no_lost_reports', after);
    else this.#fault('log_rebuilds_state', after);
  }
}

/**
 * The token that a report names as its sender: `fencing_token` in a result or an error, or `token 3 …` in a text.
 * Tests add it, so that the history shows a report that was accepted for another lease.
 */
export function signedToken(report: unknown): number | undefined {
  if (typeof report === 'string') {
    const [, token] = /^token (\d+)\b/.exec(report) ?? [];
    return token === undefined ? undefined : Number(token);
  }
  if (typeof report !== 'object' || report === null) return undefined;
  const token: unknown = Reflect.get(report, 'fencing_token');
  return token === undefined ? undefined : Number(token);
}

function text(value: unknown): string {
  return typeof value === 'string' ? value : '';
}
