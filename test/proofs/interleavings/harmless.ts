/**
 * The differences between a race and its serial orders that we accept, each with its reason. An entry can't excuse the kind `harm`:
 * an error, a broken invariant, or a job or event that is lost, doubled, stuck or reordered.
 */
import type { Difference, Kind } from './judge.ts';

export interface Excuse {
  readonly name: string;
  readonly reason: string;
  readonly kind: Exclude<Kind, 'harm'>;
  /** Matches `<scene>: <call> / <call>`, with the two calls in either order. */
  readonly where: RegExp;
  /** Matches the description of the difference. */
  readonly what: RegExp;
}

export const HARMLESS: readonly Excuse[] = [
  {
    name: 'a deferred cancel answers cancel_requested, although the job has just ended or stopped running',
    reason:
      "A cancel in the app's transaction doesn't lock a running job. Its answer says that the job may still finish first.",
    kind: 'answer',
    where: /: cancel_tx\w* \//,
    what: /cancel_requested/,
  },
  {
    name: "a signal in the app's transaction hears ended, because its job has just been replaced",
    reason:
      "It doesn't lock the key, which would block producers. Sent a moment earlier, it would have stayed unread with the same job.",
    kind: 'outcome',
    where: /^references: signal_by_key \/ replace$/,
    what: /^a: cancelled replaced; b: succeeded; a\.onCancel: succeeded$/,
  },
  {
    name: 'a job that dies during an uncommitted cancel runs onDead, and then ends as cancelled',
    reason:
      "The report can't see the cancel, and must not wait for it. docs/reference/guarantees.md says so.",
    kind: 'outcome',
    where:
      /: (cancel_tx|cancel_woken|publish|publish_woken|iterate) \/ (die|die_woken|claim|reap)$/,
    what: /\b(\w): cancelled.*\b\1\.onDead: succeeded/,
  },
  {
    name: 'a claim that is frozen after its check starts a job after its expiry',
    reason:
      'Any check of the time comes before the start. Here the claim stands still for eleven seconds between the two.',
    kind: 'outcome',
    where: /^pending: claim\w* \/ expire$/,
    what: /after its expiry/,
  },
  {
    name: 'the second of two different reports for one lease hears lease_lost',
    reason:
      'A worker sends one report. Sent afterwards, the second would be taken for a repetition, and hear the outcome of the first.',
    kind: 'answer',
    where:
      /^handed_back: (release|pause|escalate|decline|fail_in_step) \/ (release|pause|escalate|decline|fail_in_step)$/,
    what: /lease_lost/,
  },
  {
    name: 'a slot is not passed on because a lock is taken',
    reason: 'The report must not wait. It leaves the slot to the dispatcher, which it wakes.',
    kind: 'warning',
    where: /: pass_\w+ \//,
    what: /cannot pass a slot on: .* lock timeout/,
  },
  {
    name: 'a job whose slot is being passed on starts a lease late',
    reason:
      'Its enqueue, its poke and a poll must all fit into the commit of a report. docs/reference/guarantees.md says so.',
    kind: 'delay',
    where: /^last_slot: pass_slot \/ add$/,
    what: /^30 s later/,
  },
  {
    name: 'the jobs of a batch meet the other call one by one',
    reason:
      'A batch skips a locked job, and the worker repeats only that request. Each job on its own ends as in a serial order.',
    kind: 'outcome',
    where: /^batches: (complete_batch|deaths) \/ (deaths|cancel_all)$|^join: end_both \/ cancel$/,
    what: /./,
  },
  {
    name: 'the jobs of a batch get the answers of different orders',
    reason: 'As above.',
    kind: 'answer',
    where:
      /^batches: (heartbeats|save_steps|complete_batch) \/ (complete_batch|deaths|cancel_all)$/,
    what: /lease_lost/,
  },
  {
    name: 'a claim passes the job of a list that is being edited, and starts the next one',
    reason: 'A claim skips locked jobs. The edit then says that the other job has started.',
    kind: 'answer',
    where: /^edit_list: edit \/ claim$/,
    what: /"edited",.*"not_pending"/,
  },
  {
    name: 'a job that is added while its queue is deleted dies as queue_deleted',
    reason:
      "It then waits for a person. To prevent that, every enqueue would have to lock its queue's row. See delete_queue.sql.",
    kind: 'outcome',
    where: /^new_queue: add\w* \/ delete$/,
    what: /^\w: dead$/,
  },
  {
    name: "a person's claim skips a job that is locked",
    reason: 'Every claim skips locked jobs, and the next one finds them.',
    kind: 'answer',
    where: /^escalated: take\w* \/ note$/,
    what: /true/,
  },
  {
    name: 'a call for a job that is just ending or being deleted is told that it has ended',
    reason: 'The answer is true. A moment later the job would not be found.',
    kind: 'answer',
    where:
      /^(dedup_pending: signal|old_dead: signal_tx|ended_parent: cancel\w*) \/ (cancel|others|retain|delete)$/,
    what: /ended/,
  },
  {
    name: 'two cancels of the same descendants both say that they cancelled them',
    reason: 'Each has listed the descendants, and these are cancelled once.',
    kind: 'answer',
    where: /^ended_parent: cancel\w* \/ cancel\w*$/,
    what: /^descendants_cancelled \/ descendants_cancelled$/,
  },
  {
    name: "a signal in the app's transaction answers buffered, although its wait has just begun",
    reason: "It doesn't lock the job, so the routine promises no more. The job still wakes.",
    kind: 'answer',
    where: /: signal_tx \/ (wait|look|snooze)$/,
    what: /buffered/,
  },
  {
    name: 'a reap skips an expired lease that is locked',
    reason: 'It counts no job, and the next poll reaps that one.',
    kind: 'answer',
    where: /^crashed: reap \/ (complete|heartbeat)$/,
    what: /^(0 \/ lease_lost|lease_lost \/ 0)$/,
  },
  {
    name: "a raised limit's answer doesn't list a job that is just beginning to wait",
    reason: 'The answer shows what has been committed. The job still gets the new permit.',
    kind: 'answer',
    where: /^limit_taken: acquire \/ raise$/,
    what: /"waiting":\{"count":0/,
  },
  {
    name: 'retention skips a job that is locked',
    reason: "The job's unique key lasts until the next run. Retention promises a minimum.",
    kind: 'outcome',
    where: /^unique: retain \/ (same|same_too|spawn)$/,
    what: /^p: succeeded \["succeeded"]$/,
  },
  {
    name: 'an answer to a question that is being cancelled is refused as taken',
    reason: 'The cancel holds the question, and the answer would have had no effect.',
    kind: 'answer',
    where: /^question: (yes|no) \/ cancel$/,
    what: /taken/,
  },
  {
    name: 'a cancelled question keeps the answer that came too late',
    reason: 'Whoever answered is told so, and the cancelled job never reads it.',
    kind: 'outcome',
    where: /^question: (yes|no) \/ cancel\w*$/,
    what: /^a: cancelled; \.question: cancelled "\w+"/,
  },
  {
    name: "a report that is frozen past its lease's end counts its backoff from there",
    reason:
      'It holds the lease under a row lock, so it is still valid. The retry is only later because the report is.',
    kind: 'delay',
    where: /: fail\w* \/ expire$/,
    what: /^15 s later/,
  },
  {
    name: 'a wait list skips a job that is locked, and comes back to it seconds later',
    reason: 'Otherwise one locked job would hold up the whole list.',
    kind: 'delay',
    where: /^limit_own: release \/ change$/,
    what: /^3 s later/,
  },
  {
    name: 'a signal in a transaction that has been open for a minute is noticed a minute late',
    reason:
      'The dispatcher polls only once a minute for such a transaction, so that one that never ends does not keep it busy.',
    kind: 'delay',
    where: /^signal_waiting: signal_\w+ \/ timeout$/,
    what: /^60 s later/,
  },
  {
    name: 'a schedule that fails while it is being edited waits for its retry',
    reason:
      'The edit would have cleared the failure a moment later. The schedule fires a minute later, and misses nothing.',
    kind: 'delay',
    where: /^schedule: edit \/ quarantine$/,
    what: /^60 s later/,
  },
];

export function findExcuse(
  scene: string,
  [a, b]: readonly [string, string],
  { kind, text }: Difference,
): Excuse | undefined {
  const places = [`${scene}: ${a} / ${b}`, `${scene}: ${b} / ${a}`];
  return HARMLESS.find(
    (excuse) =>
      excuse.kind === kind &&
      excuse.what.test(text) &&
      places.some((one) => excuse.where.test(one)),
  );
}
