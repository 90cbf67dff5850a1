/**
 * Checks fair share from the history of a queue. It works out by itself which jobs should have a place: of each tenant, those
 * that fell due first, until they end or wait. It does not read what `share_places` has decided, so it also notices a job that never got its place.
 */
import type pg from 'pg';

export interface Turns {
  readonly violations: string[];
  /** Types of events, kinds of starts, and `bound_reached`: a run proves nothing about what never happened. */
  readonly seen: Set<string>;
}

interface Event {
  readonly id: string;
  readonly tenant: string;
  readonly type: string;
  /** Microseconds. */
  readonly at: number;
  readonly due: number | null;
}

/** A restart skips the turns. Each job has one, and gets it back when it saves a step. */
type Start = 'start' | 'restart' | 'restart_after_step';

interface LiveJob {
  readonly id: string;
  /** Infinity while it runs. */
  due: number;
  hasPlace: boolean;
  next: Start;
  /** What its next start is if its lease expires. */
  afterExpiry: Start;
  /** Starts of other jobs since this one is due and has a place, per tenant and kind of start. */
  readonly passedBy: Map<string, number>;
}

const HISTORY = `
  select j.id, j.ordering_key as tenant, e.type, (extract(epoch from e.at) * 1e6)::float8 as at,
    (extract(epoch from case e.type when 'created' then j.run_at else e.run_at end) * 1e6)::float8 as due
  from leasehold.job_events e
  join leasehold.jobs j on j.id = e.job_id
  where j.queue = $1
  order by e.xact_id, case e.type when 'created' then j.key_seq end, e.id`;
/** The simulated clock moves with each reading. A job that returns without a delay is due within this many microseconds. */
const AT_ONCE = 10;
const ENDS = new Set(['completed', 'dead', 'escalated']);
const RETURNS = new Set(['failed', 'snoozed', 'released', 'suspended', 'lease_expired']);

/** While a job is due and has a place, no tenant may get more than `places` starts, and as many restarts after a crash. */
export async function checkTurns(pool: pg.Pool, queue: string, places: number): Promise<Turns> {
  const { rows } = await pool.query<Event>(HISTORY, [queue]);
  const turns: Turns = { violations: [], seen: new Set(rows.map(({ type }) => type)) };
  const live = new Map<string, LiveJob[]>(rows.map(({ tenant }) => [tenant, []]));
  const recovered = new Set<string>();
  /** The jobs of one claim have the same time. */
  const claims = Map.groupBy(
    rows.filter(({ type }) => type === 'claimed'),
    ({ at }) => at,
  );

  for (const event of rows) {
    const { id, tenant, type, at } = event;
    const due = event.due ?? at;
    for (const ofTenant of live.values()) givePlaces(ofTenant, places, at);
    const jobs = live.get(tenant) ?? [];
    const job = jobs.find((one) => one.id === id);
    if (type === 'created')
      jobs.push({
        id,
        due,
        hasPlace: false,
        next: 'start',
        afterExpiry: 'restart',
        passedBy: new Map(),
      });
    if (job === undefined) continue;
    if (type === 'lease_expired') recovered.add(id);
    if (ENDS.has(type)) {
      jobs.splice(jobs.indexOf(job), 1);
    } else if (RETURNS.has(type)) {
      job.next = type === 'lease_expired' ? job.afterExpiry : 'start';
      if (type === 'lease_expired') job.afterExpiry = 'start';
      job.due = due;
      job.hasPlace = due <= at + AT_ONCE;
    } else if (type === 'step' && job.afterExpiry === 'start') {
      job.afterExpiry = 'restart_after_step';
    } else if (type === 'claimed') {
      job.due = Number.POSITIVE_INFINITY;
      job.hasPlace = true;
      job.passedBy.clear();
      countStart(event, job.next);
    }
  }
  return turns;

  function countStart({ tenant, at }: Event, kind: Start): void {
    turns.seen.add(kind);
    if (kind === 'restart_after_step') return;
    const what = `${kind}s of ${tenant}`;
    // A claim that has a recovered job may have to leave other recovered jobs waiting.
    const hasRecovered = claims.get(at)?.some(({ id }) => recovered.has(id)) === true;
    for (const [waiting, jobs] of live) {
      for (const { id, passedBy } of jobs.filter(({ hasPlace, due }) => hasPlace && due <= at)) {
        if (hasRecovered && recovered.has(id)) continue;
        const count = (passedBy.get(what) ?? 0) + 1;
        passedBy.set(what, count);
        if (count === places) turns.seen.add('bound_reached');
        if (count === places + 1)
          turns.violations.push(`${queue}: a job of ${waiting} waited for ${count} ${what}`);
      }
    }
  }
}

/** Gives the free places of a tenant to its jobs that fell due first. */
function givePlaces(jobs: readonly LiveJob[], places: number, now: number): void {
  const free = places - jobs.filter(({ hasPlace }) => hasPlace).length;
  if (free <= 0) return;
  const waiting = jobs.filter(({ hasPlace, due }) => !hasPlace && due <= now);
  for (const job of waiting.toSorted((a, b) => a.due - b.due).slice(0, free)) job.hasPlace = true;
}
