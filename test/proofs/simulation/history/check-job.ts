import { JobReplay, signedToken } from './job-replay.ts';
import type { JobRows, LiveRow } from './job-rows.ts';
import type { HistoryRule, ReportBuilder } from './report.ts';

/** Times in the log have milliseconds, those in the tables microseconds. */
const ROUNDING_MS = 2;

/** Replays the log of one job and compares the result with the tables. */
export function checkJob(
  rows: JobRows,
  report: ReportBuilder,
  { graceMs, escalates }: { readonly graceMs: number; readonly escalates: boolean },
): void {
  const { id, job, events } = rows;
  const fault = (rule: HistoryRule, text: string): void => report.fault(rule, id, text);
  const replay = new JobReplay(fault, graceMs);
  const budget = {
    attempts: job?.max_attempts,
    escalateAfter: escalates ? job?.escalate_after : null,
  };
  for (const event of events) replay.add(event, budget);
  checkPlace(rows, replay, fault);
  checkAttempts(rows, replay, fault);
  checkStepStates(rows, replay, fault);

  const { counts } = report;
  counts.jobs += 1;
  counts.events += events.length;
  counts.attempts += rows.attempts.length;
  counts.claims += replay.claims;
  counts.holds += replay.holds;
  counts.suspensions += replay.ended.filter(({ outcome }) => outcome === 'suspended').length;
  counts.expiries += replay.expiries;
  if (rows.live.length > 0) counts.live += 1;
  if (rows.dead[0]?.state === 'dead') counts.dead += 1;
  else if (rows.dead.length > 0) counts.escalated += 1;
  if (rows.finished[0]?.state === 'succeeded') counts.succeeded += 1;
  if (rows.finished[0]?.state === 'cancelled') counts.cancelled += 1;
}

type Fault = (rule: HistoryRule, text: string) => void;

/** Checks that the job is in one place only: live, dead or finished. State and numbers must match the log. */
function checkPlace(rows: JobRows, replay: JobReplay, fault: Fault): void {
  const { job, live, dead, finished } = rows;
  const places = live.length + dead.length + finished.length;
  if (places > 1) {
    const where = `${live.length} live, ${dead.length} dead, ${finished.length} ended`;
    fault(finished.length > 0 ? 'ends_once' : 'accepted_is_kept', `in ${places} places: ${where}`);
  }
  const ended = replay.state === 'succeeded' || replay.state === 'cancelled';
  // Retention deletes the job first, and its other rows later.
  if (places === 0 && !(job === undefined && ended)) {
    return fault('accepted_is_kept', `is in no table; its log ends as ${replay.state}`);
  }
  if (job === undefined && live.length + dead.length > 0) {
    fault('accepted_is_kept', 'has no row in leasehold.jobs');
  }
  const [place] = [...live, ...dead, ...finished];
  if (place === undefined) return;
  const state = finished[0]?.state ?? dead[0]?.state ?? stateOfLive(live[0]);
  const differs = (what: string, table: unknown, log: unknown): void => {
    if (table !== log)
      fault(
        'log_rebuilds_state',
        `${what}: ${String(table)} in the table, ${String(log)} in the log`,
      );
  };
  differs('state', state, replay.state);
  differs('fencing token', place.token, replay.token);
  differs('attempt', place.attempt, replay.attempt);
  if (finished[0] === undefined) {
    differs(
      'manualRetries',
      live[0]?.manual_retries ?? dead[0]?.manual_retries,
      replay.manualRetries,
    );
  }
  const leaseEndsAt = (at: number): void => {
    if (Math.abs(at - replay.leaseUntil) <= ROUNDING_MS) return;
    const apart = Math.round(at - replay.leaseUntil);
    fault('log_rebuilds_state', `its lease runs out ${apart} ms later than the log says`);
  };
  const [letter] = dead;
  if (letter !== undefined) differs('owner', letter.owner, replay.owner);
  if (letter?.state === 'held') leaseEndsAt(letter.run_at);
  const [row] = live;
  if (row === undefined) return;
  differs('owner', row.owner, replay.owner);
  differs('cancel requested', row.cancel_requested, replay.cancelRequested);
  differs('unknown failures', row.unknown_failures, replay.unknownFailures);
  if (job?.is_fair !== true)
    differs(
      'parked',
      row.lane === 9,
      job !== undefined && (job.ordering_key !== null || replay.follows) && !replay.unparked,
    );
  if (row.lane === 0) leaseEndsAt(row.run_at);
}

function stateOfLive(row: LiveRow | undefined): string {
  return row?.lane === 0 ? 'running' : 'pending';
}

/**
 * Compares the recorded attempts with the log. A report that names a token must name the token of the attempt that it
 * ended.
 */
function checkAttempts({ attempts, finished }: JobRows, replay: JobReplay, fault: Fault): void {
  const describeAttempt = (one: {
    token: number;
    attempt: number;
    owner: string;
    outcome: string;
  }): string => `${one.token}: attempt ${one.attempt} of ${one.owner} ${one.outcome}`;
  const ended = replay.ended.map(describeAttempt).sort();
  const recorded = attempts.map(describeAttempt).sort();
  if (ended.join('\n') !== recorded.join('\n')) {
    const extra = recorded.filter((one) => !ended.includes(one));
    const missing = ended.filter((one) => !recorded.includes(one));
    fault(
      'log_rebuilds_state',
      `attempts: only in the table [${extra.join('; ')}], only in the log [${missing.join('; ')}]`,
    );
  }
  const succeeded = attempts.filter(({ outcome }) => outcome === 'succeeded');
  if (succeeded.length > 1) fault('ends_once', `${succeeded.length} attempts succeeded`);
  for (const { token, outcome, error } of attempts) {
    const signed = outcome === 'failed' ? signedToken(error) : undefined;
    if (signed !== undefined && signed !== token) {
      fault(
        'no_lost_reports',
        `failed: sent under token ${signed}, but recorded for token ${token}`,
      );
    }
  }
  const signed = signedToken(finished[0]?.result);
  if (signed !== undefined && signed !== succeeded[0]?.token) {
    fault(
      'no_lost_reports',
      `completed: sent under token ${signed}, but recorded for token ${succeeded[0]?.token}`,
    );
  }
}

function checkStepStates({ job }: JobRows, replay: JobReplay, fault: Fault): void {
  if (job === undefined) return;
  const table = new Map(Object.entries(job.steps ?? {}));
  for (const key of new Set([...table.keys(), ...replay.steps.byName.keys()])) {
    const [stored, logged] = [table.get(key), replay.steps.byName.get(key)?.state];
    if (stored !== logged)
      fault('log_rebuilds_state', `step ${key}: ${stored} in the table, ${logged} in the log`);
  }
}
