/** Which role may call which SQL function, and what no role but the service can do with internal jobs. docs/run/threat-model.md says the same in words. */
import { uuidv7 } from 'uuidv7';
import { beforeEach, expect, test } from 'vitest';

import { sourceFiles } from '../../../infra/generate/source-files.ts';
import { readSignatures } from '../../../infra/generate/signatures.ts';
import type { Signature } from '../../../infra/generate/signatures.ts';
import { userWith } from '../../support/database.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { useDatabase } from '../../support/fixture.ts';

const PRODUCER = [
  'enqueue',
  'enqueue_batch',
  'new_job_id',
  'announce_commit',
  'append_event',
  'publish_keyed_events',
  'spawn',
  'add_as_step',
];
const SIGNALER = ['announce_commit', 'signal', 'signal_by_key'];
const WORKER = [
  'append_output',
  'append_output_batch',
  'check_cancelled',
  'claim',
  'claim_as_app',
  'complete_batch',
  'has_due',
  'complete',
  'decline',
  'escalate',
  'fail',
  'heartbeat',
  'heartbeat_batch',
  'release',
  'quarantine_broken',
  'load_children',
  'load_steps',
  'load_concurrent_output',
  'resume',
  'record_stall',
  'save_step',
  'save_steps',
  'next_iteration',
  'end_race',
  'keep_errors',
  'wait',
  'pause',
  'snooze',
];
const CONSUMER = ['accept_event', 'aggregate_events', 'events_since', 'park_event', 'parked_event'];
const READER = [
  'find_by_key',
  'aggregate_events',
  'blocked_keys',
  'cancel_effects',
  'dashboard_at',
  'due_queues',
  'log_end',
  'events_since',
  'get_job',
  'job_status',
  'get_outbox_event',
  'get_schedule',
  'job_events_before',
  'job_events_since',
  'job_history',
  'has_handler',
  'is_internal_queue',
  'job_queues',
  'quarantined_jobs',
  'last_maintenance',
  'retention_backlog',
  'list_changes',
  'job_trace',
  'list_children',
  'list_dead_jobs',
  'list_errors',
  'list_escalations',
  'list_jobs',
  'get_limit',
  'list_limit_keys',
  'list_limits',
  'list_outbox_events',
  'list_queues',
  'list_schedules',
  'list_step_stats',
  'compare_stats',
  'list_workers',
  'log_changes',
  'matching_dead_jobs',
  'metrics',
  'next_wake',
  'outbox_metrics',
  'outbox_next_due',
  'overview',
  'problems',
  'queue_document',
  'read_logs',
  'read_stats',
  'watch_job',
  'schema_version',
  'stats_gap',
  'suggest_name',
];
const OPERATOR = [
  ...READER,
  'announce_commit',
  'cancel',
  'cancel_at_commit',
  'lock_job_key',
  'cancel_matching',
  'run_retries',
  'continue_cancel',
  'answer',
  'claim_as_person',
  'heartbeat',
  'complete_as_person',
  'release',
  'configure_queue',
  'delete_queue',
  'delete_schedule',
  'cancel_dead',
  'edit_job',
  'note_dead_job',
  'put_schedule',
  'retry',
  'rerun',
  'replay_events',
  'set_limit',
  'set_queue_paused',
  'set_schedule_paused',
  'resolve_step',
  'send_back',
  'skip_events',
];
const DELETER = ['delete_jobs'];
const SERVICE = [
  ...DELETER,
  ...PRODUCER,
  ...SIGNALER,
  ...WORKER,
  ...CONSUMER,
  'acquire_limits',
  'release_limits',
  'promote_waiting',
  ...OPERATOR,
  'apply_declarations',
  'check_environment',
  'move_jobs',
  'resolve_declarations',
  'begin_request',
  'begin_undo',
  'claim_events',
  'due_schedules',
  'end_request',
  'plan_request',
  'fire_schedule',
  'roll_up_stats',
  'add_launches',
  'needs_dispatcher',
  'outbox_claims',
  'refresh_idle_watermarks',
  'elect_leader',
  'renew_shard',
  'retain',
  'retain_outbox',
  'quarantine_schedule',
  'reap',
  'expire_jobs',
  'has_deferred_work',
  'queues_to_free',
  'free_keys',
  'acknowledge_events',
  'begin_maintenance',
  'record_alerts',
  'wake_parents',
  'wake_successors',
];

/** They take an internal job or queue, but only answer yes or no. */
const HARMLESS = ['check_cancelled', 'has_due'];
/** For an internal job they return no row, as for a lost lease. */
const LOADS = ['load_steps', 'load_children', 'load_concurrent_output'];
const REFUSED = /needs the role service.*grant_role/;

const db = await useDatabase({ changesSchema: true });
const routines = await readSignatures(db.pool);
/** Has every role but the service. */
const other = await userWith(
  db.pool,
  'producer',
  'signaler',
  'worker',
  'consumer',
  'operator',
  'deleter',
);
let chatId: string;
beforeEach(async () => {
  chatId = await addJob(db.sql, { queue: 'chat', cancel_on: ['stop=1'] });
  await claimJob(db.sql, 'chat', 'w');
  await db.pool.query(`update leasehold.queues set declared = '{"internal:turn": true}';
    select leasehold.spawn('${chatId}', 'w', 1, 'a', '[]'), leasehold.put_schedule('${schedule('chat')}', now(), 'app')`);
});

/** Returns the rows of a call, or its error. */
async function callAs(user: string, call: string, end = 'rollback'): Promise<unknown> {
  const client = await db.pool.connect();
  await client.query(`begin; set local session authorization ${user}`);
  const result = await client
    .query<object>(`select * from leasehold.${call}`)
    .then(({ rows }) => rows, String);
  await client.query(end);
  client.release();
  return result;
}

test.each([
  ['nobody', []],
  ['producer', PRODUCER],
  ['signaler', SIGNALER],
  ['worker', WORKER],
  ['consumer', CONSUMER],
  ['reader', READER],
  ['operator', OPERATOR],
  ['deleter', DELETER],
  ['service', SERVICE],
])('%s can execute exactly its routines, and use no table directly', async (name, allowed) => {
  const role = await userWith(db.pool, ...(name === 'nobody' ? [] : [name]));
  const called = new Set<string>();
  for (const routine of routines) {
    if (!String(await callAs(role, callOf(routine))).includes('permission denied'))
      called.add(routine.name);
  }
  expect(called).toEqual(new Set(allowed));
  const { rows } = await db.pool.query<{ proname: string }>(
    `select distinct p.proname from pg_proc p
     where p.pronamespace = 'leasehold'::regnamespace and has_function_privilege($1, p.oid, 'execute')`,
    [role],
  );
  expect(rows.map((row) => row.proname).sort()).toEqual([...new Set(allowed)].sort());
  const { rows: tables } = await db.pool.query(
    `select c.relname from pg_class c
     where c.relnamespace = 'leasehold'::regnamespace and c.relkind in ('r', 'p', 'v', 'S')
       and case c.relkind
         when 'S' then has_sequence_privilege($1, c.oid, 'usage, select, update')
         else has_table_privilege($1, c.oid, 'select, insert, update, delete, truncate, references, trigger')
       end`,
    [role],
  );
  expect(tables).toEqual([]);
});

test('the service role can execute every operation of the product', async () => {
  const called = sourceFiles('shared', ['.ts'])
    .flatMap(({ text }) => [
      ...text.matchAll(/\bcall(?:Sql|Row|Value)\b[^(\n]*\(\s*[\w.]+,\s*'(\w+)'/g),
    ])
    .map(([, name]) => name);
  expect(called.length).toBeGreaterThan(30);
  expect([...new Set(called)].filter((name) => !SERVICE.includes(name ?? ''))).toEqual([]);
});

test('no routine of a producer, signaler or worker takes an internal job or queue, even with its lease', async () => {
  const lease = JSON.stringify([{ job_id: chatId, fencing_token: 1 }]);
  const targets = { p_job_id: chatId, p_queue: 'chat', p_reports: lease, p_steps: lease };
  const values = {
    ...targets,
    p_id: uuidv7(),
    p_type: 't',
    p_actor: 'a',
    p_owner: 'w',
    p_fencing_token: '1',
    p_claim_id: uuidv7(),
    p_limit: '1',
    p_name: 'a',
    p_after: '0',
  };
  const names = [...PRODUCER, ...SIGNALER, ...WORKER, 'rerun', 'edit_job', 'delete_queue'];
  const tried = routines.filter(
    ({ name, parameters }) =>
      names.includes(name) &&
      !HARMLESS.includes(name) &&
      parameters.some((one) => one.name in targets),
  );
  expect(tried.length).toBeGreaterThan(30);
  // An app with row level security switches to a user that is not the service.
  const service = await userWith(db.pool, 'service');
  await db.pool.query(`grant ${other} to ${service}`);
  const refusal: unknown = expect.stringMatching(REFUSED);
  for (const routine of tried) {
    const call = callOf(routine, values);
    expect
      .soft(await callAs(other, call), call)
      .toEqual(LOADS.includes(routine.name) ? [] : refusal);
    expect
      .soft(String(await callAs(`${service}; set local role ${other}`, call)), call)
      .not.toMatch(REFUSED);
  }
});

test('no way to add a job reaches an internal queue or type, or sets an origin', async () => {
  const parent = await addJob(db.sql, { queue: 'open' });
  await claimJob(db.sql, 'open', 'w');
  const calls = (fields: object) => {
    const jobs = JSON.stringify([{ id: uuidv7(), queue: 'open', type: 't', ...fields }]);
    return [
      `enqueue_batch('${jobs}', 'a')`,
      `add_as_step('${parent}', 'w', 1, 's', '${jobs}')`,
      `spawn('${parent}', 'w', 1, 's', '${jobs}')`,
    ] as const;
  };
  const origin = { dead_job: { id: chatId } };
  for (const call of [
    ...[{ queue: 'chat', by_token: false }, { queue: 'leasehold.alert' }, { type: 'turn' }].flatMap(
      calls,
    ),
    ...[
      { origin },
      { for_all: { origin } },
      { declared: { origin } },
      { queue: undefined, for_all: { queue: 'chat' } },
    ].flatMap((fields) => calls(fields).slice(0, 2)),
    `put_schedule('${schedule('chat', 'new')}', now(), 'a')`,
    `put_schedule('${schedule('open')}', now(), 'a')`,
    `delete_schedule('daily', 'a')`,
    `retry('["${chatId}"]', 'r', 'a', p_from_step => 'a')`,
    `resolve_step('${chatId}', 'a', true, '1', 'a')`,
  ]) {
    expect.soft(await callAs(other, call), call).toMatch(REFUSED);
  }
  const id = uuidv7();
  await callAs(other, calls({ id, origin, by_token: false })[2], 'commit');
  const { rows } = await db.pool.query(
    'select origin, by_token from leasehold.jobs where id = $1',
    [id],
  );
  expect(rows).toEqual([{ origin: { parent_id: parent }, by_token: true }]);
});

test('only an event of the service cancels an internal job, or reaches its wait', async () => {
  const waits = JSON.stringify([
    { name: 'go', kind: 'signal', options: { signals: ['go=1'], topic: 'go=1' } },
  ]);
  const publish = async (user: string) => {
    const send = (topic: string) =>
      callAs(
        user,
        `publish_keyed_events('[{"id": "${uuidv7()}", "topic": "${topic}"}]', 'a')`,
        'commit',
      );
    expect(await send('go=1')).toEqual([{ publish_keyed_events: 1 }]);
    await db.pool.query(`select leasehold.wait($1, 'w', 1, $2, p_suspend => false)`, [
      chatId,
      waits,
    ]);
    await send('stop=1');
    return (
      await db.pool.query(
        'select from leasehold.signals union all select from leasehold.jobs_to_cancel',
      )
    ).rowCount;
  };
  expect(await publish(other)).toBe(0);
  expect(await publish(await userWith(db.pool, 'service'))).toBe(2);
});

test('no parent trusts the jobs of a schedule that an operator has stored', async () => {
  await callAs(other, `put_schedule('${schedule('open', 'theirs')}', now(), 'a')`, 'commit');
  const { rows } = await db.pool.query(
    `select name from leasehold.schedules where options -> 'by_token' = 'true'`,
  );
  expect(rows).toEqual([{ name: 'theirs' }]);
});

test('a deleter keeps internal jobs', async () => {
  const id = await addJob(db.sql, { queue: 'chat' });
  await db.pool.query(`select leasehold.cancel($1, 'app')`, [id]);
  expect(JSON.stringify(await callAs(other, `delete_jobs('a', 'r', '["${id}"]')`))).toContain(
    '"internal"',
  );
});

/** A call with these values, and null for all other parameters. */
function callOf({ name, parameters }: Signature, values: Record<string, string> = {}): string {
  const list = parameters.map(
    (one) => `${one.name in values ? `'${values[one.name]}'` : 'null'}::${one.type}`,
  );
  return `${name}(${list.join(', ')})`;
}

function schedule(queue: string, name = 'daily'): string {
  return JSON.stringify({ name, cron: '0 0 * * *', time_zone: 'UTC', queue, type: 't' });
}
