import type pg from 'pg';
import type { ReportBuilder } from './report.ts';
import { streamRows } from './rows.ts';

interface KeyEventRow {
  readonly job_id: string;
  readonly type: string;
  readonly queue: string;
  readonly key: string;
  readonly key_seq: number | null;
  readonly room: number;
  readonly dead_block: boolean;
  /** In microseconds. Null on a server without `track_commit_timestamp`. */
  readonly committed_at: number | null;
  /** For a new job: the job whose end it waits for. */
  readonly after: string | null;
  /** Whether that job is debounced and was due, so that it keeps its turn before it has begun. */
  readonly is_after_due: boolean | null;
}

/**
 * A transaction sees only events with lower ids. But it does not see those that commit after it, so some rules also ask for
 * the time of the commit.
 */
const eventsOfKeys = (column: 'ordering_key' | 'dedup_key'): string =>
  `select e.job_id, e.type, j.queue, j.${column} as key, j.key_seq::float8 as key_seq,
     coalesce(q.key_concurrency, 1) as room, coalesce(q.key_after_death, 'block') = 'block' as dead_block,
     e.details ->> 'after' as after,
     (select a.debounce_until is not null and a.run_at <= e.at from leasehold.jobs a
      where e.type = 'created' and a.id = (e.details ->> 'after')::uuid) as is_after_due,
     case when current_setting('track_commit_timestamp')::boolean
       then (extract(epoch from pg_xact_commit_timestamp(e.xmin)) * 1000000)::float8 end as committed_at
   from leasehold.job_events e
   join leasehold.jobs j on j.id = e.job_id
   left join leasehold.queues q on q.name = j.queue
   where j.${column} is not null ${column === 'ordering_key' ? `and q.key_mode is distinct from 'fair'` : ''}
     and e.type in ('created', 'unparked', 'claimed', 'completed', 'cancelled', 'dead', 'escalated', 'retried',
       'failed', 'snoozed', 'released', 'suspended', 'lease_expired')
   order by j.queue, j.${column}, e.id`;

/** Checks that each dedup key has at most one live job. Once that has begun or keeps its turn, one more may wait for its end. */
export async function checkDedupKeys(client: pg.ClientBase, report: ReportBuilder): Promise<void> {
  const live = new Map<string, { hasBegun: boolean }>();
  let key = '';
  for await (const event of streamRows<KeyEventRow>(client, eventsOfKeys('dedup_key'))) {
    const { job_id: id, type, after, is_after_due } = event;
    const name = `${event.queue} / ${event.key}`;
    if (name !== key) live.clear();
    key = name;
    if (ENDS.has(type)) live.delete(id);
    else if (type === 'created' || type === 'retried')
      live.set(id, { hasBegun: type === 'retried' });
    else if (type === 'claimed' && live.has(id)) live.set(id, { hasBegun: true });
    else continue;
    const other = [...live].find(
      ([otherId, { hasBegun }]) =>
        otherId !== id && !((hasBegun || is_after_due) && otherId === after),
    );
    // The job that waits is live while the first one continues.
    const continues = type === 'claimed' && live.keys().next().value === id;
    if (other !== undefined && live.has(id) && !continues)
      report.fault(
        'dedup_key',
        id,
        `is live at the same time as ${other[0]}, with the same key ${name}`,
      );
  }
}

const ENDS = new Set(['completed', 'cancelled', 'dead', 'escalated']);

/**
 * Checks that jobs of an ordering key are released in order, never more at once than the queue allows, and none past
 * a dead job that blocks the key. Fair share keeps no order: test/proofs/simulation/fair-share/ checks it.
 */
export async function checkOrderingKeys(
  client: pg.ClientBase,
  report: ReportBuilder,
): Promise<void> {
  let name = '';
  let jobs = new Map<string, KeyedJob>();
  for await (const event of streamRows<KeyEventRow>(client, eventsOfKeys('ordering_key'))) {
    const eventKey = `${event.queue} / ${event.key}`;
    if (eventKey !== name) {
      checkStuck(jobs, name, report);
      jobs = new Map();
      name = eventKey;
    }
    const fault = (text: string): void =>
      report.fault('ordering_key', event.job_id, `${text} (${name})`);
    step(jobs, event, fault);
  }
  checkStuck(jobs, name, report);
}

interface KeyedJob {
  readonly seq: number;
  readonly blocks: boolean;
  /** `dead` includes escalated jobs, because they block the key too. */
  state: 'parked' | 'open' | 'dead';
  /** When it was added, or died. */
  readonly committedAt: number | null;
}

function step(
  jobs: Map<string, KeyedJob>,
  event: KeyEventRow,
  fault: (text: string) => void,
): void {
  const {
    job_id: id,
    type,
    key_seq: seq,
    room,
    dead_block: blocks,
    committed_at: committedAt,
  } = event;
  const job = jobs.get(id);
  if (type === 'created' || type === 'retried') {
    jobs.set(id, { seq: seq ?? 0, blocks, state: 'parked', committedAt });
  } else if (type === 'unparked' && job !== undefined) {
    const others = [...jobs.values()].filter((other) => other !== job);
    const seen = others.filter((other) => (other.committedAt ?? 0) <= (committedAt ?? Infinity));
    if (seen.some(({ state, blocks: does }) => state === 'dead' && does))
      fault('released past a dead job');
    const open = others.filter(({ state }) => state === 'open').length;
    if (open >= room) fault(`released while ${open} jobs of its key are open`);
    if (seen.some(({ state, seq }) => state === 'parked' && seq < job.seq))
      fault('released before an older job');
    job.state = 'open';
  } else if (type === 'claimed' && job?.state === 'parked') {
    fault('claimed while it was parked');
  } else if ((type === 'dead' || type === 'escalated') && job !== undefined) {
    jobs.set(id, { ...job, state: 'dead', committedAt });
  } else if (ENDS.has(type)) {
    jobs.delete(id);
  }
}

/**
 * Checks that a parked job will be released: by an open job of its key when that ends, or by a person who decides on
 * a dead one.
 */
function checkStuck(
  jobs: ReadonlyMap<string, KeyedJob>,
  name: string,
  report: ReportBuilder,
): void {
  const all = [...jobs.entries()];
  const parked = all.find(([, { state }]) => state === 'parked');
  if (parked === undefined) return;
  if (all.some(([, { state, blocks }]) => state === 'open' || (state === 'dead' && blocks))) return;
  report.fault('ordering_key', parked[0], `stays parked, although no job of ${name} is before it`);
}
