/** For each routine that takes a list: how to draw the list, and what the single call is. A key starts with the routine's name. */
import * as fc from 'fast-check';

import type { RoutineName } from '../../../../shared/database/call-sql.ts';
import { START_MS } from '../../../support/conditions.ts';
import type { Property } from './compare-lists.ts';
import {
  anyChild,
  anyChunk,
  anyId,
  anyJob,
  anyLimits,
  anyReport,
  anyResults,
  anyStep,
  keyedJob,
  KEYS,
  LIMITS,
  listOf,
  merged,
  mostly,
  pick,
  QUEUES,
  rarely,
  simpleJob,
  sometimes,
  STEPS,
  toRejection,
  TOPICS,
} from './random-scene.ts';
import type { Row, Scene, Session } from './random-scene.ts';

/** Infers the types of an entry. */
const property = <Item, Shared extends object, Response>(
  entry: Property<Item, Shared, Response>,
): Property => entry;

const sorted = (rows: unknown[]) =>
  rows.toSorted((a, b) => JSON.stringify(a).localeCompare(JSON.stringify(b)));
const distinct = (values: string[]) => [...new Set(values)].toSorted();
const putFirst = <Item>(items: Item[], isFirst: (item: Item) => boolean) =>
  items.toSorted((a, b) => Number(isFirst(b)) - Number(isFirst(a)));
const sums =
  (...fields: string[]) =>
  (rows: Row[]) =>
    fields.map((field) => rows.reduce((sum, row) => sum + Number(row[field]), 0));
const requests =
  <Fields extends object>(fields: fc.Arbitrary<Fields>, most = 16) =>
  (scene: Scene) =>
    listOf(merged(scene.lease, fields), most);
/** The call of a routine that takes its list in this parameter. */
const sendAs =
  (routine: RoutineName, parameter: string) => (db: Session, items: unknown[], shared: object) =>
    db.call(routine, { ...shared, [parameter]: items });
const sendTo = (routine: RoutineName) => (db: Session, item: object) => db.call(routine, item);
const at = (seconds: number) => new Date(START_MS + seconds * 1000).toISOString();

/** New jobs, some with a derived key. One may repeat a job of the list or of the scene, or take its id or key for other work. */
function newJobs(scene: Scene): fc.Arbitrary<Row[]> {
  const adder = fc.record({
    added_by: scene.lease.map(({ job_id }) => job_id),
    added_as: pick('1', '2'),
  });
  const extra = fc.oneof(pick({}), mostly(adder, pick({ queue: 'new' })));
  const lists = [simpleJob, anyJob, keyedJob].map((job) => listOf<Row>(merged(job, extra)));
  const change = mostly(
    pick({}),
    fc.oneof(pick({ payload: 'changed' }), fc.record({ id: anyId, type: pick('u') })),
  );
  return fc
    .tuple(fc.oneof(...lists), scene.addedJob, fc.nat(14), fc.nat(10), change)
    .map(([jobs, old, from, to, changed]) => {
      const repeated = [old, old, ...jobs][from];
      return repeated ? jobs.toSpliced(to, 0, { ...repeated, ...changed }) : jobs;
    });
}

/** Jobs of one kind that replace each other, and a few of any kind in between. */
function supersedingJobs(): fc.Arbitrary<Row[]> {
  const kinds = fc.oneof(
    pick((key: string) => ({ dedup_key: `t:${key}`, on_duplicate: 'replace' })),
    sometimes(3600).map((max_wait_seconds) => (key: string) => ({
      debounce_key: key,
      debounce_seconds: 50,
      max_wait_seconds,
    })),
  );
  return fc.tuple(kinds, pick(1, 2)).chain(([toKey, keys]) => {
    const usual = merged(
      fc.record({
        id: anyId,
        queue: pick('plain'),
        type: pick('t'),
        payload: pick({}),
        tags: rarely(['x']),
      }),
      pick(...KEYS.slice(0, keys)).map<object>(toKey),
    );
    const odd = fc.oneof(
      keyedJob,
      fc.tuple(simpleJob, usual).map(([job, own]) => ({ ...job, ...own })),
    );
    return fc.array<Row>(fc.oneof({ arbitrary: usual, weight: 10 }, odd), {
      minLength: 8,
      maxLength: 14,
    });
  });
}

const keyedEvent = fc.record({
  id: anyId,
  topic: pick(...TOPICS),
  payload: pick('1', '{}'),
  tags: sometimes(['x']),
});

/**
 * A lone job takes a free limit at once, whereas the jobs of a list compete for it at the commit. After a reset of the limit in
 * the same transaction, a lone job waits for the commit too.
 */
async function resetLimits(db: Session, jobs: object[]): Promise<void> {
  if (!jobs.some((job) => 'limits' in job)) return;
  await db.query(
    `select leasehold.set_limit(split_part(id, ':', 1), split_part(id, ':', 2), '{}') from unnest($1::text[]) id`,
    [LIMITS],
  );
}

const putSchedule = (db: Session, options: { queue: string }) =>
  db.call('put_schedule', {
    schedule: {
      name: options.queue,
      cron: '* * * * *',
      time_zone: 'UTC',
      type: 't',
      payload: {},
      ...options,
    },
    next_slot_at: at(3600),
  });

const ADDING = {
  enqueue_batch: property({
    runs: 4,
    list: newJobs,
    shared: () => fc.record({ level: mostly(pick('read committed'), pick('repeatable read')) }),
    before: async (db, { level }, jobs) => {
      await db.query(`set transaction isolation level ${level}`);
      await resetLimits(db, jobs);
    },
    many: (db, jobs) => db.call('enqueue_batch', { jobs }),
  }),
  'enqueue_batch, replacing a few keys many times': property({
    runs: 3,
    list: supersedingJobs,
    before: (db, _, jobs) => resetLimits(db, jobs),
    many: (db, jobs) => db.call('enqueue_batch', { jobs }),
  }),
  'enqueue_batch, with options for all, against enqueue': property({
    list: () =>
      listOf(
        merged(fc.oneof(simpleJob, keyedJob), pick({ cancel_on: undefined, limits: undefined })),
        5,
      ),
    shared: () =>
      fc.record({
        max_errors: sometimes(3),
        max_crashes: sometimes(4),
        headers: sometimes({ a: 'b' }),
      }),
    many: (db, [first, ...rest], for_all) =>
      db.call('enqueue_batch', {
        jobs: [{ ...first, for_all, added_by_batch: [], declared: {} }, ...rest],
      }),
    one: (db, job, options) => db.call('enqueue', { ...job, ...options }),
  }),
  spawn: property({
    runs: 2,
    list: () => listOf(anyChild, 5),
    shared: (scene) => merged(scene.lease, fc.record({ is_call: fc.boolean() })),
    before: (db, _, jobs) => resetLimits(db, jobs),
    many: async (db, jobs, parent) => {
      const name = jobs[0]?.id;
      await db.call('spawn', { ...parent, name, jobs });
      return db.query(
        `select c.child_id, t.result::jsonb ->> c.position - 1 as returned_id, leasehold.idempotency_key_of(j) as key
         from leasehold.steps t join leasehold.children c on c.step_id = t.id join leasehold.jobs j on j.id = c.child_id
         where t.name = $1 order by c.position`,
        [name],
      );
    },
    // Each call is a step, and a child's key follows from that step. So we compare which children share a key.
    total: (rows) =>
      rows.map((row) => ({ ...row, key: rows.findIndex(({ key }) => key === row['key']) })),
    ignores: [
      'steps',
      'order.steps',
      'job_events:step',
      'children.position',
      'jobs.idempotency_key',
    ],
  }),
  add_as_step: property({
    list: () =>
      listOf(
        fc.record({
          job: merged(anyJob, fc.record({ added_as: sometimes('1', '2') })),
          id: anyId,
          order: pick(...KEYS),
        }),
        5,
      ),
    shared: (scene) => scene.lease,
    before: (db, _, items) =>
      resetLimits(
        db,
        items.map(({ job }) => job),
      ),
    many: async (db, items, lease) => {
      const [step] = await db.call<{ outcome: string; result: string | null }>('add_as_step', {
        ...lease,
        name: items[0]?.id,
        jobs: items.map(({ job }) => job),
        events: items.map(({ id, order }) => ({
          id,
          jobs: 1,
          outbox: [id, 'order', order, 'placed', '{}', null, 1, '{}', null, 'ana'],
          keyed: { id, topic: `placed=${order}` },
        })),
      });
      const { jobs, events } = JSON.parse(step?.result ?? '{}') as Record<string, Row[]>;
      return items.map((_, index) => [step?.outcome, jobs?.[index], events?.[index]]);
    },
    // Each call is a step, and an event's position names its call.
    ignores: ['steps', 'order.steps', 'job_events:step', 'keyed_events.call'],
  }),
  'publish_events, with keys': property({
    list: () => listOf(keyedEvent, 4).chain((events) => listOf(pick(...events), 5)),
    many: (db, keyed, shared) =>
      db.call('publish_events', { ...shared, deliveries: {}, jobs: [], keyed }),
    // The response is the same for any list, so the stored events show what the calls did.
    total: (rows) => [...new Set(rows.map((row) => JSON.stringify(row)))],
    // An event's position names its call.
    ignores: ['keyed_events.call'],
  }),
  fire_schedule: property({
    list: () =>
      listOf(anyId, 4).map((ids) =>
        ids.map((job_id, index) => ({ job_id, at: at(3600 + 60 * index) })),
      ),
    shared: () =>
      fc.record({
        queue: pick(...QUEUES),
        overlap: pick('allow', 'skip'),
        ordering_key: sometimes(...KEYS),
        dedup_key: sometimes('t:A'),
      }),
    before: (db, options) => putSchedule(db, options),
    many: async (db, slots) => {
      const [schedule] = await db.query(
        'select name, decided_until::text from leasehold.schedules',
      );
      return db.call('fire_schedule', {
        ...schedule,
        slots,
        until: slots.at(-1)?.at,
        next_slot_at: at(7200),
      });
    },
    total: sums('fire_schedule'),
  }),
};

/** These describe the call and what its index scan met, rather than the jobs. */
const OF_THE_CLAIM = [
  'job_state.claim_id',
  'response.is_cut_short',
  'response.is_limited',
  'claim_watermarks',
  'queues.has_watermarks',
];

/**
 * A claim ends the jobs that it can't start, which may make others due. A later claim sees those sooner than the same claim does.
 * So this property compares the order after a tick has ended such jobs, and `drain` compares the outcome without a tick.
 */
const claims = (routine: RoutineName, options: fc.Arbitrary<object>) =>
  property({
    runs: 2,
    list: () => listOf(anyId, 6),
    shared: () => merged(fc.record({ queue: pick(...QUEUES) }), options),
    before: async (db, { queue }) => {
      await db.call('reap', { queue, limit: 100 });
      await db.call('expire_jobs');
      await db.call('continue_cancel');
      await db.asIfCommitted();
    },
    many: (db, ids, shared) => db.call(routine, { ...shared, claim_id: ids[0], limit: ids.length }),
    // A job whose next crash would be its last must not share a worker with another job that has crashed.
    one: (db, claim_id, shared, earlier) => {
      const crashed = earlier.find((job) => job['recovered']);
      const rule = crashed && { recovered: crashed['stops_at_crash'] ? 'none' : 'not_last' };
      return db.call('claim_as_app', { ...shared, claim_id, ...rule });
    },
    ignores: OF_THE_CLAIM,
  });

/** Claims until the queue has nothing left. */
async function drain(db: Session, queue: string, limit: number): Promise<Row[]> {
  const jobs = await db.query(
    `select * from leasehold.claim($1, 'worker', gen_random_uuid(), p_limit => $2)`,
    [queue, limit],
  );
  await db.asIfCommitted();
  return (await db.value<boolean>('has_due', { queue }))
    ? [...jobs, ...(await drain(db, queue, limit))]
    : jobs;
}

const anySuccess = fc.record({
  result: sometimes<unknown>(1, null, { at: '2027-01-01' }),
  result_types: sometimes({ at: 'Date' }),
  result_problem: rarely('not_json'),
  run_ms: sometimes(1000, 2000),
});

const demandOf = (queue: string) =>
  fc.record({
    queue: pick(queue),
    weight: pick(1, 2, 5),
    slots: fc.nat(3),
    missing: fc.nat(3),
    seconds: pick(10, 20),
  });

const WORKING = {
  add_launches: property({
    list: () => listOf(anyId, 6),
    shared: () => fc.record({ demands: fc.tuple(...QUEUES.map(demandOf)), seed: fc.nat() }),
    many: (db, launch_ids, shared) => db.call('add_launches', { ...shared, launch_ids }),
    one: (db, id, { demands, seed }, earlier: Row[]) => {
      const left = demands.map((demand) => {
        const started = earlier.filter(({ queue }) => queue === demand.queue).length;
        return { ...demand, slots: demand.slots + started, missing: demand.missing - started };
      });
      return db.call('add_launches', { demands: left, seed, launch_ids: [id] });
    },
    total: sorted,
  }),
  claim: claims('claim', pick({})),
  'claim, until the queue is empty': property({
    runs: 2,
    list: () => fc.tuple(pick(...QUEUES, 'children', 'children')),
    shared: () => fc.record({ limit: pick(2, 3, 20) }),
    before: (db) =>
      db.call('configure_queue', {
        queue: 'limited',
        settings: { concurrency: null, rate_limit_units: null },
      }),
    many: (db, [queue = ''], { limit }) => drain(db, queue, limit),
    one: (db, queue) => drain(db, queue, 1),
    total: sorted,
    ignores: OF_THE_CLAIM,
  }),
  claim_as_app: claims(
    'claim_as_app',
    fc.record({
      prefetch: fc.boolean(),
      recovered: sometimes('none', 'not_last'),
      slots: sometimes({ max_concurrency: 20 }),
    }),
  ),
  complete_batch: property({
    runs: 6,
    list: (scene) =>
      requests(anySuccess)(scene).map((reports) =>
        reports.map((report, index) => ({ ...report, index })),
      ),
    shared: () => fc.record({ wait: pick(false, false, true) }),
    many: async (db, reports, { wait }) =>
      (await db.call('complete_batch', { reports, wait })).map((row, index): Row => ({
        ...row,
        index,
      })),
    one: async (db, report) =>
      (await db.call('complete', report)).map((row) => ({
        ...row,
        job_id: report.job_id,
        index: report.index,
      })),
    // A parent's success cancels the children that it called. In one batch, such a child may get its success in first.
    order: (reports, rows, { parentIds }) =>
      putFirst(
        reports,
        ({ job_id }) =>
          !parentIds.includes(job_id) &&
          rows.some((row) => row['job_id'] === job_id && row['outcome'] === 'succeeded'),
      ),
    total: (rows) => rows.toSorted((a, b) => Number(a['index']) - Number(b['index'])),
  }),
  heartbeat_batch: property({
    runs: 2,
    list: requests(
      fc.record({ step: fc.nat(3), progress: sometimes('half'), lease_seconds: sometimes(90) }),
    ),
    many: sendAs('heartbeat_batch', 'requests'),
    one: sendTo('heartbeat'),
  }),
  report_batch: property({
    runs: 2,
    list: (scene) =>
      requests(
        fc.oneof(
          { arbitrary: anyReport, weight: 11 },
          pick({ routine: 'snooze' as const, delay_ms: -1 }),
        ),
      )(scene),
    many: (db, reports) => db.call('report_batch', { requests: reports }),
    one: async (db, report, _, earlier: Row[]) => {
      await db.query('savepoint report');
      const rows = await db.call(report.routine, report).catch(async (thrown: unknown) => {
        toRejection(thrown);
        await db.query('rollback to report');
        return [{ outcome: 'rejected' }];
      });
      return rows.map((row) => ({
        ...row,
        request: Number(earlier.at(-1)?.['request'] ?? -1) + 1,
      }));
    },
    // A batch gives this hint only once for each queue.
    ignores: ['response.more_due'],
  }),
  save_steps: property({
    runs: 6,
    list: requests(anyStep),
    many: sendAs('save_steps', 'steps'),
    one: sendTo('save_step'),
  }),
  keep_errors: property({
    list: () => listOf(pick(...STEPS), 4),
    shared: (scene) => scene.lease,
    before: (db, lease) =>
      db.call('save_steps', {
        steps: ['a', 'b', 'c'].map((name) => ({ ...lease, name, state: 'failed' })),
      }),
    many: sendAs('keep_errors', 'names'),
    total: (rows) => rows.at(-1),
  }),
  append_output: property({
    list: () => listOf(anyChunk),
    shared: (scene) => scene.lease,
    many: sendAs('append_output', 'chunks'),
    total: (rows) => rows.at(-1),
  }),
  append_output_batch: property({
    list: requests(fc.record({ chunks: listOf(anyChunk, 3) })),
    many: sendAs('append_output_batch', 'requests'),
    one: sendTo('append_output'),
  }),
  lock_uncancelled: property({
    runs: 4,
    list: (scene) =>
      listOf(
        mostly(
          scene.lease.map(({ job_id }) => job_id),
          scene.jobId,
        ),
        3,
      ),
    many: sendAs('lock_uncancelled', 'job_ids'),
    total: (rows) => rows.every((row) => row['lock_uncancelled']),
  }),
};

const orderedJob = merged(
  simpleJob,
  fc.record({ queue: pick('ordered', 'fair'), ordering_key: pick(...KEYS, 'D', 'D') }),
);
const getFairRank = (job: { queue: string; priority: string | undefined }) =>
  ['urgent', 'high', undefined, 'low'].indexOf(job.queue === 'fair' ? job.priority : undefined);
/** A call after which a key may have room, or a job for its room. */
const keyChange = (scene: Scene) =>
  fc.oneof(
    scene.lease.map((lease): [RoutineName, object] => ['complete', lease]),
    listOf(orderedJob, 3).map((jobs): [RoutineName, object] => ['enqueue_batch', { jobs }]),
  );

const KEYS_AND_LIMITS = {
  unpark: property({
    runs: 2,
    list: () => fc.shuffledSubarray([...KEYS, 'D'], { minLength: 2 }),
    shared: (scene) =>
      fc.record({ queue: pick('ordered', 'fair'), calls: listOf(keyChange(scene)) }),
    before: async (db, { calls }) => {
      for (const call of calls) await db.call(...call);
    },
    many: (db, keys, { queue }) =>
      db.query(`select * from leasehold.unpark($1, $2, 'ana')`, [queue, keys]),
    total: sums('released'),
  }),
  // A list of one key runs the same loop as a longer list. So this compares filling many places of a key with filling one at a time.
  'unpark, at one commit against a commit for each job': property({
    runs: 2,
    // A tenant's slot goes to the best job that exists at the commit, and that job keeps it. So single commits can only match the
    // list if they add the higher priorities first. `old-backlog.test.ts` has the other order.
    list: () =>
      listOf(orderedJob, 14).map((jobs) =>
        jobs.toSorted((a, b) => getFairRank(a) - getFairRank(b)),
      ),
    many: async (db, jobs) => {
      const added = await db.call('enqueue_batch', { jobs });
      await db.asIfCommitted();
      return added;
    },
  }),
  // A call advances the wait lists once, at its end. Doing that between the items may choose other work, so we put it off.
  acquire_limits: property({
    duringDeploy: true,
    runs: 2,
    list: requests(fc.record({ step: pick('', '', ...STEPS), limits: anyLimits }), 6),
    many: sendAs('acquire_limits', 'requests'),
    // Only a call's last row has this hint.
    ignores: ['response.wake'],
  }),
  release_limits: property({
    duringDeploy: true,
    runs: 2,
    list: (scene) =>
      listOf(
        fc
          .tuple(
            mostly(scene.permit, merged(scene.permit, pick({ fencing_token: 9 }))),
            fc.record({ cost: pick(0, 1, 2, 3), pause_ms: rarely(9000) }),
          )
          .map(([{ key_ids, ...permit }, use]) => ({
            ...permit,
            limits: key_ids.map((key_id) => ({ key_id, ...use })),
          })),
        5,
      ),
    many: sendAs('release_limits', 'requests'),
    total: (rows) => rows.some(({ wake }) => wake !== null),
  }),
};

const decisions = (routine: RoutineName) =>
  property({
    list: (scene) => listOf(scene.eventId, 6),
    many: sendAs(routine, 'event_ids'),
    order: distinct,
  });

/** These routines take their ids in order, and each id once. They log one action for each call and queue. */
const OPERATING = {
  retry: property({
    runs: 4,
    list: (scene) => listOf(scene.stoppedId, 6),
    shared: () =>
      fc.record({
        per_second: sometimes(1, 2),
        anyway: sometimes(true),
        from_step: sometimes(...STEPS),
        request_id: anyId,
      }),
    many: (db, ids, shared) => retry(db, ids, shared),
    one: (db, id, shared, earlier) =>
      retry(db, [id], {
        ...shared,
        ahead: earlier.filter(({ outcome }) => outcome === 'retried').length,
      }),
    order: distinct,
    ignores: ['queue_events'],
  }),
  // The dead jobs of a scene seldom compete with each other, so their order seldom shows.
  'retry, of jobs in one queue': property({
    list: () => listOf(anyId, 3),
    before: async (db, _, ids) => {
      await db.call('enqueue_batch', { jobs: ids.map((id) => ({ id, queue: 'new', type: 't' })) });
      await db.asIfCommitted();
      for (const job of await db.call('claim', { queue: 'new', claim_id: ids[0], limit: 3 }))
        await db.call('escalate', { ...job, question: 'Help?' });
    },
    many: (db, job_ids) => db.call('retry', { job_ids }),
    order: distinct,
    ignores: ['queue_events'],
  }),
  run_retries: property({
    list: () => listOf(anyId, 3),
    before: async (db, _, ids) => {
      await db.call('enqueue_batch', { jobs: ids.map((id) => ({ id, queue: 'new', type: 't' })) });
      await db.asIfCommitted();
      for (const job of await db.call('claim', { queue: 'new', claim_id: ids[0], limit: 2 }))
        await db.call('fail', { ...job, error: 'Down.', retry_after_ms: 60_000 });
    },
    many: async (db, job_ids) => (await db.value('run_retries', { queue: null, job_ids })).job_ids,
    // It takes the jobs in the order of their ids.
    order: (ids) => distinct(ids).toSorted(),
    ignores: ['queue_events'],
  }),
  cancel_batch: property({
    list: (scene) => listOf(fc.oneof(scene.stoppedId, scene.jobId), 6),
    shared: () => fc.record({ unless_started: rarely(true), skip_undos: rarely(true) }),
    many: async (db, ids, shared) => {
      const outcomes: string[] = [];
      while (outcomes.length < ids.length) {
        const job_ids = ids.slice(outcomes.length);
        const [row] = await db.call('cancel_batch', { ...shared, job_ids });
        outcomes.push(...row.cancel_batch.outcomes);
      }
      return outcomes;
    },
    one: async (db, job_id, shared) =>
      (await db.call('cancel', { ...shared, job_id })).map((row) => row.cancel),
  }),
  cancel_dead: property({
    list: (scene) => listOf(scene.stoppedId, 6),
    shared: () => fc.record({ skip_undos: fc.boolean() }),
    many: sendAs('cancel_dead', 'job_ids'),
    order: distinct,
    ignores: ['queue_events'],
  }),
  delete_jobs: property({
    runs: 2,
    list: (scene) => listOf(fc.oneof(scene.stoppedId, scene.jobId), 6),
    shared: () => fc.record({ only: rarely(QUEUES.slice(1)), internal: rarely(['fair']) }),
    many: async (db, job_ids, shared) => [await db.value('delete_jobs', { ...shared, job_ids })],
    // A list comes back to a job that it had to keep for another job of the list.
    order: (ids) => [...distinct(ids), ...distinct(ids)],
    // A child that goes with its parent is only counted if the same call names it.
    total: (rows) => rows.some(({ deleted }) => deleted !== 0),
    ignores: ['queue_events'],
  }),
  replay_events: decisions('replay_events'),
  skip_events: decisions('skip_events'),
};

/** Adds an id that belongs to no job, because a lone job without `from_step` raises an error instead of getting an outcome. */
async function retry(db: Session, ids: string[], shared: Row): Promise<Row[]> {
  const rows = await db.call('retry', { ...shared, job_ids: [...ids, shared['request_id']] });
  return rows.filter(({ job_id }) => job_id !== shared['request_id']);
}

const RELAYING = {
  acknowledge_events: property({
    runs: 2,
    list: (scene) => anyResults(scene.claimedEvents),
    shared: (scene) =>
      fc.record({
        shard: pick(0),
        fencing_token: mostly(pick(scene.claimedEvents[0]?.fencing_token ?? 0), pick(0)),
        more: fc.boolean(),
        max_attempts: pick(1, 2, 10),
      }),
    many: (db, results, lease) => db.call('acknowledge_events', { ...lease, results }),
    // Successes count first, because they decide whether a failure is the event's own.
    order: (results) => putFirst(results, ({ outcome }) => outcome === 'published'),
    total: sums('published', 'failed', 'quarantined'),
    // The size of the last batch.
    ignores: ['outbox_shards.batch_events'],
  }),
};

const someQueues = () =>
  fc.shuffledSubarray([...QUEUES, 'unknown'], { minLength: 2, maxLength: 3 });
const from = new Date(START_MS - (START_MS % 60_000)).toISOString();
const FILTERS = {
  step_seconds: 60,
  from,
  steps: 30,
  type: null,
  by_type: false,
  fingerprint: null,
  queue: null,
  after: null,
  limit: 100,
};

/** A routine that reads several queues. If it returns a document, `field` names the list in it. */
const reader = (
  routine: RoutineName,
  field?: string,
  total: (rows: Row[]) => unknown = sorted,
  args: object = {},
) =>
  property({
    list: someQueues,
    many: async (db, queues) => {
      const all = { ...FILTERS, ...args, queues, only: queues, served: queues };
      return field ? ((await db.value(routine, all))[field] as Row[]) : db.call(routine, all);
    },
    total,
  });

const READING = {
  overview: reader('overview', 'queues'),
  problems: reader('problems', 'problems'),
  list_queues: reader('list_queues', 'queues'),
  list_escalations: reader('list_escalations', 'jobs'),
  list_schedules: {
    ...reader('list_schedules', 'schedules'),
    before: async (db: Session) => {
      for (const queue of QUEUES) await putSchedule(db, { queue });
    },
  },
  list_errors: reader('list_errors'),
  list_workers: reader('list_workers'),
  list_step_stats: reader('list_step_stats', undefined, sorted, { type: 't' }),
  read_stats: reader('read_stats'),
  read_backlog: reader('read_backlog', undefined, (rows) => {
    const backlogs = rows.map(
      (row) => row['read_backlog'] as { count: number; series: number[]; oldest_at: string | null },
    );
    return [
      sums('count')(backlogs),
      sorted(backlogs.map(({ oldest_at }) => oldest_at ?? 'none'))[0],
      backlogs[0]?.series.map((_, step) =>
        backlogs.reduce((sum, { series }) => sum + (series[step] ?? 0), 0),
      ),
    ];
  }),
  compare_stats: reader('compare_stats', undefined, sorted, {
    windows: [
      { period: 'hour', step_seconds: 60, before_from: from, before_until: from, after_from: from },
    ],
  }),
  next_wake: reader('next_wake', undefined, (rows) => sorted(rows)[0]),
  due_queues: property({
    list: someQueues,
    many: async (db, served) =>
      (
        await db.call<{ queue: string }>('due_queues', { limit: 100, per_queue: 100, served })
      ).filter(({ queue }) => served.includes(queue)),
    total: sorted,
  }),
  job_queues: property({
    list: (scene) => listOf(scene.jobId, 4),
    many: sendAs('job_queues', 'job_ids'),
    order: distinct,
    total: sorted,
  }),
  claim_history: property({
    list: (scene) =>
      listOf(
        scene.lease.map(({ job_id }) => job_id),
        6,
      ),
    many: sendAs('claim_history', 'job_ids'),
  }),
  read_boards: property({
    list: someQueues,
    many: (db, names) =>
      db.query('select * from jsonb_each(leasehold.read_boards($1, clock_timestamp()))', [
        JSON.stringify(names.map((name) => ({ name, delivery: 'pull' }))),
      ]),
    total: sorted,
  }),
  cancel_effects: property({
    list: (scene) => listOf(scene.sagaId, 5),
    many: async (db, job_ids) =>
      Object.entries(
        (await db.value<{ jobs: Row } | null>('cancel_effects', { job_ids }))?.jobs ?? {},
      ),
    order: distinct,
    total: sorted,
  }),
};

export const PROPERTIES: Record<string, Property> = {
  ...ADDING,
  ...WORKING,
  ...KEYS_AND_LIMITS,
  ...OPERATING,
  ...RELAYING,
  ...READING,
};
