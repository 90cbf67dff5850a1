/**
 * If a worker dies right after its claim, the job must run again when its lease ends. The dispatcher sets the clock for the
 * workers that it launches. Any other worker needs a *crash alarm* before it claims.
 *
 * One rule serves all hosts: any alarm between the claim and the end of the lease will do, because its poll finds the lease
 * and sets the clock to that end. So a process remembers the alarms that the clock has confirmed, and its jobs share them.
 */
import type { NewJob } from '../jobs/options.ts';
import { waitAtMost } from '../lib/async.ts';
import { setClock } from './wake-ups.ts';
import type { WakeDeps } from './wake-ups.ts';

const DEFAULT_LEASE_SECONDS = 30;
/** A job waits at most this long for the clock. */
const WAIT_MS = 1000;
/** A clock may ring this much too early. */
const EARLY_MS = 2000;
/** A shared alarm leaves a claim this much time, as the dispatcher does for a launch. */
const CLAIM_MS = 10_000;

/**
 * Sets the alarm while a producer stores its jobs, so that their workers need not wait for the clock. Pass the result to
 * `afterCommit`. It never rejects.
 */
export function armBesideEnqueue(
  deps: WakeDeps,
  jobs: readonly NewJob[],
): Promise<number | undefined> | undefined {
  const { clock, config, sent, handlers, platform } = deps;
  if (platform.worker || platform.forward || !config.insertPokes) return undefined;
  const due = jobs.find(
    (job) => handlers.serves(job.queue) && !job.delay_ms && !job.run_at && !job.debounce_key,
  );
  if (due === undefined) return undefined;
  const { time, shared } = planAlarm(deps, due.queue);
  // The requests of a burst don't all ask the clock.
  if (shared || clock.now() < sent.armedAt + WAIT_MS) return Promise.resolve(shared);
  sent.armedAt = clock.now();
  return waitForClock(deps, setAlarm(deps, time));
}

/**
 * Makes sure of an alarm for a claim that follows at once. Never rejects: the job also runs without a clock.
 *
 * @param ofProducer an alarm that the clock has confirmed to the sender of the poke
 */
export async function armBeforeClaim(
  deps: WakeDeps,
  queue: string,
  ofProducer?: number,
): Promise<void> {
  if (ofProducer !== undefined) remember(deps, ofProducer);
  const { time, shared } = planAlarm(deps, queue);
  if (shared) return;
  const setting = setAlarm(deps, time);
  deps.platform.waitUntil(setting);
  await waitForClock(deps, setting);
}

/** Sets another alarm if the claim was so slow that its alarm may be over, or if the lease is shorter than the code says. */
export function armAfterClaim(deps: WakeDeps, leaseMs: number): void {
  const time = toAlarmTime(deps, leaseMs);
  if (!findAlarm(deps, deps.clock.now() + EARLY_MS, time + EARLY_MS + WAIT_MS))
    deps.platform.waitUntil(setAlarm(deps, time));
}

/** Returns the time of a new alarm for a claim, and a known alarm that does as well. */
function planAlarm(deps: WakeDeps, queue: string) {
  const leaseSeconds = deps.handlers.getQueue(queue)?.leaseSeconds ?? DEFAULT_LEASE_SECONDS;
  const time = toAlarmTime(deps, leaseSeconds * 1000 + EARLY_MS);
  const earliest = Math.min(deps.clock.now() + CLAIM_MS, time - WAIT_MS);
  return { time, shared: findAlarm(deps, earliest, time + WAIT_MS) };
}

/** A crash is rare, so no dispatcher stays for it where the clock is coarse. */
function toAlarmTime({ clock, platform }: WakeDeps, inMs: number): number {
  return clock.now() + Math.max(inMs, 2 * (platform.stayMs ?? 0));
}

function findAlarm({ sent }: WakeDeps, after: number, until: number): number | undefined {
  return sent.crashAlarms.findLast((time) => time > after && time <= until);
}

async function setAlarm(deps: WakeDeps, time: number): Promise<number | undefined> {
  if (!(await setClock(deps, time, true))) return undefined;
  remember(deps, time);
  return time;
}

function remember({ clock, sent }: WakeDeps, time: number): void {
  const others = sent.crashAlarms.filter((other) => other > clock.now() && other !== time);
  sent.crashAlarms = [...others, time];
}

async function waitForClock({ timer }: WakeDeps, setting: Promise<number | undefined>) {
  const waited = await waitAtMost(timer, WAIT_MS, () => setting);
  return waited.kind === 'value' ? waited.value : undefined;
}
