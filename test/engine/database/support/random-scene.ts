/** A random database in the middle of its work, built only through routines, and the generators of what a caller may send to it. */
import * as fc from 'fast-check';
import type pg from 'pg';

import { callSql } from '../../../../shared/database/call-sql.ts';
import type { Args, RoutineName } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { advanceClock } from '../../../support/clock.ts';
import { START_MS } from '../../../support/conditions.ts';
import { seededRandom } from '../../../support/seeded-random.ts';

export type Row = Record<string, unknown>;
export type Lease = { job_id: string; fencing_token: number; claim_id?: string };

/** One connection, so that a test can roll its calls back. */
export class Session {
  readonly client: pg.PoolClient;

  constructor(client: pg.PoolClient) {
    this.client = client;
  }

  readonly query = async <Result = Row>(text: string, values: readonly unknown[] = []) =>
    (await this.client.query(text, [...values])).rows as Result[];

  /** Calls a routine. Unless `args` says otherwise, all calls have the same owner, actor and reason. */
  call<Result = Row>(name: RoutineName, args: object = {}): Promise<Result[]> {
    const all = { owner: 'worker', actor: 'ana', reason: 'because', ...args };
    return callSql(this as Sql, name, all as Args<RoutineName>) as Promise<Result[]>;
  }

  async value<Result = Row>(name: RoutineName, args: object): Promise<Result> {
    return (await this.call(name, args))[0]?.[name] as Result;
  }

  /** Runs the checks that a commit would run, and leaves the transaction open. */
  async asIfCommitted(): Promise<void> {
    // The check of a limit can defer the check of a key, which a commit would run too.
    await this.client.query('set constraints all immediate;'.repeat(3));
  }
}

export const pick = fc.constantFrom;
const oneIn = <Value>(times: number, values: Value[]) =>
  fc.oneof({ arbitrary: fc.constant(undefined), weight: times - 1 }, pick(...values));
export const sometimes = <Value>(...values: Value[]) => oneIn(3, values);
export const rarely = <Value>(...values: Value[]) => oneIn(10, values);
export const mostly = <Usual, Odd>(usual: fc.Arbitrary<Usual>, odd: fc.Arbitrary<Odd>) =>
  fc.oneof({ arbitrary: usual, weight: 5 }, odd);
export const listOf = <Item>(item: fc.Arbitrary<Item>, maxLength = 10) =>
  fc.array(item, { minLength: 2, maxLength, size: 'max' });
export const merged = <A extends object, B extends object>(
  a: fc.Arbitrary<A>,
  b: fc.Arbitrary<B>,
) => fc.tuple(a, b).map(([first, second]) => ({ ...first, ...second }));

const hex = (value: number) => value.toString(16).padStart(12, '0');
export const ID_PREFIX = `${hex(START_MS).replace(/.{8}/, '$&-')}-7000-8000-`;
/** Ids have a random order, so that the order of a list differs from that of the primary key. */
export const anyId = fc.noShrink(fc.nat(2 ** 47)).map((value) => ID_PREFIX + hex(value));
const UNKNOWN_ID = ID_PREFIX + hex(0);

export const QUEUES = ['plain', 'ordered', 'fair', 'limited', 'children'];
export const KEYS = ['A', 'B', 'C'];
export const STEPS = ['a', 'b', 'c', 'd', 'e', 'f'];
export const LIMITS = ['pool:', 'pool:acme', 'rate:'];
export const TOPICS = ['paid=1', 'paid=2'];
export const anyError = pick(
  { code: 'timeout', message: 'No answer.' },
  { code: 'bug', message: 'Oops.' },
);
export const anyLimits = fc.uniqueArray(fc.record({ key_id: pick(...LIMITS), cost: pick(1, 2) }), {
  minLength: 1,
  maxLength: 2,
  selector: ({ key_id }) => key_id,
});

/** A job without a dedup, debounce or unique key. Lists of these take the fast paths. */
export const simpleJob = merged(
  fc.oneof(
    fc.record({ queue: pick('plain', 'plain', 'limited'), ordering_key: rarely(...KEYS) }),
    fc.record({ queue: pick('ordered', 'fair'), ordering_key: pick(...KEYS) }),
  ),
  fc.record({
    id: anyId,
    type: pick('t'),
    payload: pick({}, { n: 1 }),
    priority: rarely('urgent', 'high', 'low'),
    delay_ms: rarely(50_000, 7_200_000),
    max_attempts: rarely(1, 2),
    expires_in_seconds: rarely(100, 9000),
    tags: sometimes(['x'], ['x', 'y']),
    cancel_on: rarely(TOPICS, TOPICS.slice(1)),
  }),
);
const throttled = fc.record({ limits: anyLimits, has_tenant: fc.boolean() });
const unique = fc.record({ unique_key: pick(...KEYS) });
/** The dedup key "t:A" and the debounce key "A" are the same key. */
const dedup_key = pick(...KEYS.map((key) => `t:${key}`));
const anyKeys = fc.oneof(
  fc.record({ dedup_key, on_duplicate: pick('return', 'replace') }),
  fc.record({
    debounce_key: pick(...KEYS),
    debounce_seconds: pick(50, 3600),
    max_wait_seconds: sometimes(3600),
  }),
);
const none = fc.constant({});
export const anyJob = merged(
  merged(simpleJob, fc.oneof(none, none, anyKeys)),
  merged(mostly(none, unique), mostly(none, throttled)),
);
/** Jobs that often share a key. */
export const keyedJob = merged(
  merged(simpleJob, fc.oneof(anyKeys, anyKeys, unique, merged(anyKeys, unique))),
  merged(fc.record({ queue: pick('plain', 'ordered') }), mostly(none, throttled)),
);
/** Most children have a queue to themselves, so that they start while their parents are running. */
export const anyChild = merged(
  mostly(
    fc.record({
      id: anyId,
      queue: pick('children'),
      type: pick('t'),
      ordering_key: rarely(...KEYS),
    }),
    simpleJob,
  ),
  fc.oneof({ arbitrary: none, weight: 6 }, unique, throttled, fc.record({ dedup_key })),
);

export const anyStep = merged(
  fc.record({
    name: pick(...STEPS),
    result: pick(undefined, '1', '{"at":"2027-01-01"}'),
    result_types: rarely('{"at":"Date"}'),
    took_ms: sometimes(2000),
    failures: rarely(2),
  }),
  mostly(
    pick({ state: 'done' }),
    pick<Row[]>(
      { state: 'done', result_problem: 'not_json' },
      { state: 'failed' },
      { state: 'begun' },
      { state: 'retrying', backoff_ms: 9000 },
      { state: 'retrying', retry: { class: 'unknown' } },
    ),
  ),
);
export const anyWait = pick<Row[]>(
  { name: 'nap', kind: 'sleep', timeout_ms: 50_000 },
  { name: 'go', kind: 'signal', options: { signals: ['go'] } },
  { name: 'paid', kind: 'signal', options: { signals: [TOPICS[0]], topic: TOPICS[0] } },
  { name: 'ask', kind: 'question', options: { question: 'Ship it?' } },
);
export const anyChunk = merged(
  fc.record({ seq: fc.integer({ min: 1, max: 12 }), step: rarely(...STEPS) }),
  pick<Row[]>(
    { kind: 'log', name: 'info', value: { message: 'Hello' } },
    { kind: 'stream', name: 'text', value: 'Hi' },
    { kind: 'stream', name: 'parts', value: [1] },
    { kind: 'progress', value: { fraction: 0.5 } },
    { kind: 'progress', value: { text: 'Almost' } },
  ),
);

type Call = Row & { routine: RoutineName };
const callOf = (routine: RoutineName, args: Record<string, fc.Arbitrary<unknown>> = {}) =>
  fc.record(args).map((values): Call => ({ ...values, routine }));

const failure = callOf('fail', {
  error: anyError,
  class: pick(undefined, 'transient', 'permanent'),
  retry_after_ms: sometimes(90_000),
  min_delay_ms: sometimes(70_000),
  run_ms: sometimes(3000),
  step: rarely(...STEPS),
  has_work: sometimes(true),
});
/** Each way in which a worker ends an attempt, except for a success. */
export const anyReport = fc.oneof(
  { arbitrary: failure, weight: 3 },
  callOf('snooze', {
    delay_ms: pick(0, 50_000),
    reason: pick('busy'),
    step: rarely(...STEPS),
    has_work: sometimes(true),
  }),
  callOf('release', { reason: pick('shutdown') }),
  callOf('decline', { error: anyError, build: sometimes(7) }),
  callOf('escalate', { question: pick('Help?') }),
  callOf('pause'),
  callOf('wait', { waits: fc.uniqueArray(anyWait, { minLength: 1, maxLength: 2 }) }),
);
const anyEnd = fc.oneof(
  callOf('escalate', { question: pick('Help?') }),
  anyReport,
  callOf('complete'),
  callOf('fail', { error: anyError, class: pick('permanent') }),
);
const anySignal = callOf('signal', {
  name: pick('go'),
  signal_id: anyId,
  autocommit: fc.boolean(),
});
/** What may happen to a running job. */
const anyProgress = fc.oneof(
  { arbitrary: merged(anyStep, callOf('save_step')), weight: 2 },
  {
    arbitrary: callOf('spawn', {
      name: pick('children'),
      jobs: listOf(anyChild, 3),
      is_call: fc.boolean(),
    }),
    weight: 2,
  },
  {
    arbitrary: callOf('acquire_limits', { step: pick('', ...STEPS), limits: anyLimits }),
    weight: 3,
  },
  callOf('save_step', { name: pick(...STEPS), state: pick('failed') }),
  callOf('begin_undo', {
    name: pick(...STEPS),
    key: anyId,
    settle_ms: pick(0),
    job: fc.record({ id: anyId, queue: pick('plain'), type: pick('undo') }),
  }),
  callOf('append_output', { chunks: listOf(anyChunk, 3) }),
  anySignal,
  callOf('cancel'),
  callOf('cancel_at_commit'),
);

export type Scene = Awaited<ReturnType<typeof buildScene>>;
type Draw = <Value>(arbitrary: fc.Arbitrary<Value>) => Promise<Value>;

/** Commits a scene, and returns generators of references to it. Some of the references are stale or unknown. */
export async function buildScene(db: Session, seed: number) {
  const random = seededRandom(seed);
  const draw: Draw = async (arbitrary) => {
    const options = { seed: Math.floor(random() * 2 ** 31), numRuns: 1, plugins: [fc.unbiased()] };
    return (await fc.sample(arbitrary, options))[0] as never;
  };
  await declare(db, draw);
  const { added, leases } = await runJobs(db, draw);
  const events = await relayEvents(db, draw);

  const rowsOf = async <Result>(query: string, fallback: Result) => {
    const rows = await db.query<Result>(`select ${query} order by 1`);
    return rows.length > 0 ? pick(...rows) : pick(fallback);
  };
  const idsOf = async (query: string) =>
    (await rowsOf(query, { id: UNKNOWN_ID })).map(({ id }) => id);
  const unknown: Lease = { job_id: UNKNOWN_ID, fencing_token: 1 };
  const held = await rowsOf(
    `job_id, fencing_token::int, claim_id from leasehold.job_state where lane = leasehold.lane('leased')`,
    unknown,
  );
  const doubt = pick<Row[]>(
    { fencing_token: 9 },
    { claim_id: UNKNOWN_ID },
    { claim_id: undefined },
    { seen: { position: 1, name: 'a' } },
    { seen: { stream: 3 } },
  );
  const jobId = mostly(await idsOf('id from leasehold.jobs'), pick(UNKNOWN_ID));
  return {
    ...events,
    parentIds: (await db.query('select parent_id from leasehold.children')).map(
      ({ parent_id }) => parent_id,
    ),
    addedJob: pick(...added),
    lease: fc.oneof(
      { arbitrary: held, weight: 8 },
      { arbitrary: merged(held, doubt), weight: 3 },
      pick(unknown, ...leases),
    ),
    jobId,
    stoppedId: mostly(
      await idsOf('job_id as id from leasehold.job_state where stop_reason is not null'),
      jobId,
    ),
    sagaId: fc.oneof(await idsOf('job_id as id from leasehold.undos'), jobId),
    permit: await rowsOf(
      `job_id, fencing_token::int, step, array_agg(key_id order by key_id) as key_ids from leasehold.permits group by 1, 2, 3`,
      { ...unknown, step: '', key_ids: ['pool:'] },
    ),
  };
}

async function declare(db: Session, draw: Draw): Promise<void> {
  const settings = fc.record({
    key_concurrency: pick(1, 2, 3),
    key_after_death: pick('block', 'continue'),
    sla_seconds: sometimes(60),
    'on_dead:t': sometimes(true),
    'on_cancel:t': sometimes(true),
  });
  const limited = fc.record({ concurrency: pick(undefined, 3, 6), rate_limit_units: sometimes(4) });
  await db.call('resolve_declarations', {
    app: 'shop',
    process: 'one',
    seconds: 3600,
    schedules: {},
    queues: {
      plain: await draw(settings),
      ordered: await draw(settings),
      fair: { ...(await draw(settings)), key_mode: 'fair' },
      limited: {
        ...(await draw(settings)),
        ...(await draw(limited)),
        on_exhausted: 'escalate',
        escalate_after: 1,
      },
    },
    details: {
      limits: {
        types: ['t'],
        values: {
          pool: { concurrency: await draw(pick(1, 2, 4)) },
          rate: { units: 6, per_ms: 600_000, burst: 6 },
        },
      },
    },
  });
}

/** Adds and runs jobs in three rounds. Most attempts of the last round are still running afterwards. */
async function runJobs(db: Session, draw: Draw) {
  const added: Row[] = [];
  const leases: Lease[] = [];
  const add = async (count: number) => {
    const jobs = await Array.fromAsync({ length: count }, () => draw(anyJob));
    added.push(...jobs);
    await db.call('enqueue_batch', { jobs });
  };
  const claim = async (options: object) => {
    const jobs = await db.call<{ job_id: string; fencing_token: string }>('claim', {
      ...options,
      claim_id: await draw(anyId),
    });
    const started = jobs.map(({ job_id, fencing_token }) => ({
      job_id,
      fencing_token: Number(fencing_token),
    }));
    leases.push(...started);
    return started;
  };
  const act = (lease: Lease, { routine, ...args }: Call) =>
    db.call(routine, { ...lease, ...args, requests: [{ ...lease, ...args }] }).catch(toRejection);
  for (const ends of [mostly(pick(true), pick(false)), fc.boolean(), rarely(true)]) {
    await add(10);
    for (const queue of QUEUES) {
      const options = {
        queue,
        limit: 4,
        lease_seconds: await draw(mostly(pick(3600), pick(20, 60))),
        owner: (await draw(rarely('other'))) ?? 'worker',
      };
      for (const lease of await claim(options)) {
        for (const call of await draw(fc.array(anyProgress, { maxLength: 2 })))
          await act(lease, call);
        if (await draw<unknown>(ends)) await act(lease, await draw(anyEnd));
      }
    }
    for (const routine of await draw(
      fc.subarray<RoutineName>(['wake_parents', 'continue_cancel', 'promote_waiting']),
    ))
      await db.call(routine);
    await advanceClock(db.client, await draw(pick(1000, 33_000, 33_000, 420_000)));
  }
  await add(10);
  // A parent, children and grandchildren that have only just started.
  const root = { id: await draw(anyId), queue: 'children', type: 't', priority: 'urgent' };
  await db.call('enqueue_batch', { jobs: [root] });
  for (const limit of [1, 3, 3]) {
    const started = await claim({ queue: 'children', limit });
    const jobs = await draw(listOf(anyChild, 4));
    if (started[0])
      await act(started[0], {
        routine: 'spawn',
        name: 'late',
        jobs,
        is_call: await draw(fc.boolean()),
      });
  }
  // No worker or tick has noticed these yet. One pending cancel turns some fast paths off, so half of the scenes get none.
  const news = await draw(
    pick<RoutineName[][]>(['signal'], ['signal', 'cancel_at_commit', 'cancel_at_commit']),
  );
  for (const lease of leases) {
    const routine = await draw(sometimes(...news));
    if (routine) await act(lease, { ...(await draw(anySignal)), routine });
  }
  return { added, leases };
}

export type ClaimedEvent = {
  event_id: string;
  attempt: number;
  shard: number;
  fencing_token: string;
  aggregate_id: string;
};

/** Leaves events that are published, failed, quarantined and new, and a relay that has claimed some. */
async function relayEvents(db: Session, draw: Draw) {
  const aggregates = await db.query<{ id: string }>(
    `select id::text from generate_series(1, 400) id where leasehold.outbox_shard('order', id::text) = 0 limit 8`,
  );
  const ids = await Array.fromAsync({ length: 16 }, () => draw(anyId));
  for (const id of ids)
    await db.call('append_event', {
      id,
      aggregate_type: 'order',
      aggregate_id: (await draw(pick(...aggregates))).id,
      type: 'placed',
    });
  const claim = async (limit: number) =>
    await db.call<ClaimedEvent>('claim_events', { claim_id: await draw(anyId), limit });
  const first = await claim(10);
  const results = await draw(anyResults(first));
  await db.call('acknowledge_events', { ...first[0], results });
  await advanceClock(db.client, 2000);
  return {
    eventId: mostly(pick(...results.map(({ id }) => id)), pick(UNKNOWN_ID, ...ids)),
    claimedEvents: await claim(10),
  };
}

/** What a relay may report. It sends no more events of an aggregate after one that didn't get through. */
export function anyResults(events: readonly ClaimedEvent[]) {
  const result = fc.record({
    outcome: pick(
      'published',
      'published',
      'failed',
      'failed',
      'failed',
      'rejected',
      'rejected',
      'sending',
    ),
    error: anyError,
    retry_after_ms: rarely(9000),
  });
  return fc
    .tuple(
      ...events.map(({ event_id, attempt, aggregate_id }) =>
        merged(result, pick({ id: event_id, attempt, aggregate_id })),
      ),
    )
    .map((all) =>
      all.filter((one, at) =>
        all
          .slice(0, at)
          .every(
            (other) => other.aggregate_id !== one.aggregate_id || other.outcome === 'published',
          ),
      ),
    );
}

/** Returns an error that a routine raised on purpose, and throws any other. */
export function toRejection(thrown: unknown): { code: string; message: string } {
  const { code, message } = thrown as pg.DatabaseError;
  if (!code?.startsWith('LH')) throw thrown;
  return { code, message };
}
