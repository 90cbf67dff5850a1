/**
 * A real synchronous standby is cut off, so no write may be acknowledged. When a commit's wait for the standby is interrupted, its
 * rows become visible on the primary. A call that then finds those rows must wait for the standby too.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { hyperdrive } from '../../../functions/platforms/cloudflare/hyperdrive.ts';
import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { callRow, callSql, callValue } from '../../../shared/database/call-sql.ts';
import type { RoutineName } from '../../../shared/database/call-sql.ts';
import { FIRST_TRY_TIMEOUT_MS, LATER_TRY_TIMEOUT_MS } from '../../../shared/database/driver.ts';
import type { SqlPorts } from '../../../shared/database/driver.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { webIds, webTimer } from '../../../shared/lib/web-ports.ts';
import { createHttpSql } from '../../support/http-sql.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { poolerBinary, startPooler } from '../../support/pooler.ts';
import { CAN_REPLICATE, startPair } from './support/standby.ts';

type Args = Record<string, unknown>;
/** A routine, the call that writes, and what another caller sends differently. */
type Write = [RoutineName, prepare: () => Args | Promise<Args>, other?: () => Args];

const id = (): string => webIds.uuidv7();
const newJob = (more: Args = {}) => ({ id: id(), queue: id(), type: 'mail', payload: {}, ...more });
const request = () => ({ actor: 'ada', reason: 'test', request_id: id() });
const error = { code: 'broken', message: 'Broken' };
const sleep = [{ name: 'nap', kind: 'sleep', timeout_ms: 60_000 }];
const newEvent = () => ({
  id: id(),
  aggregate_type: 'a',
  aggregate_id: id(),
  type: 'a',
  payload: {},
});
const newSchedule = (name: string) => ({
  schedule: { name, cron: '0 0 * * *', time_zone: 'UTC', queue: 'a', type: 'a', payload: {} },
  next_slot_at: new Date().toISOString(),
  actor: 'ada',
});

const WRITES: Write[] = [
  ['enqueue', newJob],
  ['enqueue', () => newJob({ unique_key: id() }), () => ({ id: id() })],
  ['enqueue', () => newJob({ dedup_key: 'key' }), () => ({ id: id() })],
  ['enqueue', async () => newJob({ queue: (await leased()).queue, dedup_key: 'key' })],
  ['enqueue_batch', () => ({ jobs: [newJob(), newJob({ unique_key: id() })], actor: 'ada' })],
  ['cancel', queued],
  ['cancel', queued, request],
  ['cancel', () => queued({ request_id: undefined })],
  ['cancel_batch', async () => ({ job_ids: [(await queued()).job_id], ...request() })],
  ['cancel_matching', queued],
  ['edit_job', () => queued({ run_at: null, priority: 'high' })],
  [
    'edit_jobs',
    async () => ({
      job_ids: [(await queued()).job_id],
      run_at: null,
      priority: 'high',
      actor: 'ada',
      request_id: id(),
    }),
  ],
  ['end_session', () => ({ session_id: id(), expires_at: '2099-01-01T00:00:00Z' })],
  ['signal', () => queued({ name: 'go', signal_id: id(), autocommit: true })],
  ['signal', () => queued({ name: 'go', signal_id: id(), autocommit: false })],
  ['signal_by_key', () => queued({ name: 'go', signal_id: id(), dedup_key: 'key' })],
  [
    'publish_events',
    async () => {
      const event = { type: id(), id: id() };
      await local.query(`insert into leasehold.listeners values ($1, 'a', '', 'a', false)`, [
        event.type,
      ]);
      const events = [{ job: { payload: {}, origin: { event } } }];
      return { deliveries: { listed: { [event.type]: [] }, events }, jobs: [], actor: 'ada' };
    },
  ],
  ['append_event', newEvent],
  ['publish_event', newEvent],
  ['post_event', () => ({ event: { id: id(), type: 'paid', key: '1' }, actor: 'ada' })],
  [
    'publish_events',
    () => ({
      deliveries: { listed: {}, events: [] },
      jobs: [],
      actor: 'ada',
      keyed: [{ id: id(), topic: 'paid=1', payload: '{}' }],
    }),
  ],
  ['replay_events', () => ({ event_ids: [id()], ...request() })],
  ['skip_events', () => ({ event_ids: [id()], ...request() })],
  [
    'claim_events',
    async () => (await prepare('append_event', newEvent())) && { owner: 'ada', claim_id: id() },
  ],
  ['accept_event', () => ({ consumer: 'shop', event_id: id() })],
  [
    'park_event',
    () => ({ ...newEvent(), consumer: 'shop', event_id: id(), version: 2, event: {} }),
  ],
  ['begin_request', () => ({ actor: 'ada', key: id(), fingerprint: 'a', seed: id() })],
  ['plan_request', () => begun({ plan: [] })],
  ['end_request', () => begun({ status: 200, headers: {}, body: '{}' })],

  ['claim', queued],
  ['claim_as_app', queued],
  ['claim_after_report', queued],
  ['heartbeat', () => leased({ step: 1 })],
  ['heartbeat_batch', () => batch('requests', { step: 1 })],
  ['report_batch', () => batch('requests', { routine: 'fail', error: 'No.' })],
  ['save_step', () => leased({ name: 'a', state: 'done' })],
  ['save_steps', () => batch('steps', { name: 'a', state: 'done' })],
  ['add_as_step', () => leased({ name: 'a', jobs: [newJob()] })],
  ['spawn', () => leased({ name: 'a', jobs: [newJob()] })],
  ['begin_undo', () => leased({ name: 'a', key: 'a', job: newJob(), settle_ms: 0 })],
  ['next_iteration', () => leased({ name: 'a', iteration: 0, value: '1' })],
  ['end_race', () => leased({ name: 'a', winner: 'b', losers: [] })],
  ['save_parsed', joined],
  ['keep_errors', () => leased({ names: [] })],
  ['watch_gap', () => leased({ names: [], delay_ms: 9000 })],
  ['append_output', () => leased({ chunks: [{ seq: 1, kind: 'log', name: 'info' }] })],
  [
    'append_output_batch',
    () => batch('requests', { chunks: [{ seq: 1, kind: 'log', name: 'info' }] }),
  ],
  [
    'acquire_limits',
    async () => batch('requests', { limits: [{ key_id: `${await limit()}:`, cost: 1 }] }),
  ],
  ['wait', () => leased({ waits: sleep, suspend: true })],
  ['complete', leased],
  ['complete_batch', () => batch('reports')],
  ['fail', () => leased({ error })],
  ['decline', () => leased({ error })],
  ['snooze', () => leased({ delay_ms: 60_000 })],
  ['release', () => leased({ reason: undefined })],
  ['pause', leased],
  ['escalate', () => leased({ question: 'Why?' })],

  ['claim_as_person', escalated],
  ['complete_as_person', withPerson],
  ['send_back', withPerson],
  ['answer', () => queued({ name: 'a', answer: 'yes' })],
  ['resolve_step', () => queued({ name: 'a', happened: true, result: null })],
  ['retry', dead],
  ['retry', dead, request],
  ['rerun', dead],
  ['rerun_succeeded', succeeded],
  ['rerun_many', () => succeeded().then((job) => ({ ...job, job_ids: [job.job_id] }))],
  ['cancel_dead', dead],
  ['note_dead_job', dead],
  ['delete_jobs', dead],
  ['run_retries', queued],
  ['configure_queue', () => queued({ settings: { lease_seconds: 90 } })],
  ['set_queue_paused', () => queued({ paused: true })],
  ['delete_queue', queued],
  ['set_limit', async () => ({ name: await limit(), key: '', values: { concurrency: 2 } })],
  ['put_schedule', () => newSchedule(id())],
  ['set_schedule_paused', scheduled],
  ['run_schedule', toRun],
  ['run_schedule', toRun, request],
  ['delete_schedule', scheduled],
];

const EXEMPT = {
  'they only read or lock, or run in a transaction that the app commits':
    'announce_commit cancel_at_commit cancel_selected lock_job_keys reschedule_by_reference signal_by_reference check_cancelled check_environment has_due is_from_newer_build is_unlocked lock_job_key lock_uncancelled may_be_replaced needs_dispatcher new_job_id reject_list',
  "it only copies the result of a child whose end the standby has, so a failover can't change it":
    'load_steps',
  'nobody is told of their work, which is done again if a failover loses it': `acknowledge_events add_launches apply_declarations
    begin_maintenance begin_retention check_writes confirm_captured_events continue_cancel deliver elect_leader expire_jobs fire_schedule free_keys move_jobs note_permission note_problems pass_slot promote_waiting
    quarantine_broken quarantine_schedule reap record_alerts record_stall refresh_idle_watermarks release_limits
    resolve_declarations resume retain retain_outbox roll_up_stats skip_steps take_outbox wake_parents wake_successors`,
};

/** Commits on this port don't wait, so it leaves the same rows as a commit whose wait was interrupted. */
let local: Sql;

describe.skipIf(!CAN_REPLICATE)('while a synchronous standby is cut off', () => {
  const cleanup = new AsyncDisposableStack();
  const drivers: Record<string, Sql> = {};
  const timeouts = new Set<() => void>();
  /** Retries start at once, and the test decides when a statement times out. */
  const ports: SqlPorts = {
    ...NODE_PORTS,
    random: { next: () => 0 },
    timer: {
      ...webTimer,
      after: (ms, fire) => {
        if (![FIRST_TRY_TIMEOUT_MS, LATER_TRY_TIMEOUT_MS].includes(ms))
          return webTimer.after(ms, fire);
        timeouts.add(fire);
        return () => timeouts.delete(fire);
      },
    },
  };
  let withoutRetries: Sql;

  beforeAll(async () => {
    const { postgres, standby, openPool } = await startPair(cleanup);
    const url = postgres.url();
    local = createPgSql(openPool(url, { options: '-c synchronous_commit=local' }), NODE_PORTS);
    const pool = openPool(url);
    withoutRetries = {
      query: async (text, values) => (await pool.query(text, [...values])).rows as never[],
    };
    drivers['pg'] = createPgSql(openPool(url), ports);
    drivers['Hyperdrive'] = hyperdrive({ connectionString: url });
    const http = await createHttpSql({ sqlUrl: url }, { ports });
    drivers['Neon'] = cleanup.adopt(http, http.close).sql;
    const binary = poolerBinary();
    if (binary) {
      const { hostname: host, username: user, password } = new URL(url);
      const pooler = await startPooler(binary, { host, port: postgres.port, user, password });
      cleanup.defer(() => pooler.stop());
      drivers['PgBouncer'] = createPgSql(openPool(postgres.url(pooler.port)), ports);
    }
    standby.lag();
  });
  afterAll(() => cleanup.disposeAsync());

  test.for(WRITES)(
    '%s waits for it, even if it finds the write done (%#)',
    async ([name, make, other]) => {
      const args = await make();
      await prepare(name, args);
      const call = callSql(withoutRetries, name, { ...args, ...other?.() } as never);
      const pid = await untilWaiting(call);
      await local.query('select pg_cancel_backend($1)', [pid]);
      expect(await call).not.toEqual([]);
    },
  );

  test('each routine that can write is tested above, or is exempt for a reason', async () => {
    const routines = await local.query<{ name: string }>(
      `select distinct proname::text as name from pg_proc
       where pronamespace = 'leasehold'::regnamespace and provolatile = 'v' and obj_description(oid, 'pg_proc') like 'roles:%'`,
      [],
    );
    const known = [
      ...WRITES.map(([name]) => name),
      ...Object.values(EXEMPT).join(' ').split(/\s+/),
    ];
    expect(routines.filter(({ name }) => !known.includes(name))).toEqual([]);
  });

  test('reads and empty claims do not wait', async () => {
    const { job_id } = await queued();
    expect(await callSql(withoutRetries, 'get_job', { job_id })).toHaveLength(1);
    expect(
      await callSql(withoutRetries, 'claim', { queue: id(), owner: 'ada', claim_id: id() }),
    ).toEqual([]);
  });

  const INTERRUPTIONS = {
    'our timeout': () => [...timeouts].forEach((fire) => fire()),
    "someone else's cancel": (pid: number) => local.query('select pg_cancel_backend($1)', [pid]),
    'a terminated backend': (pid: number) => local.query('select pg_terminate_backend($1)', [pid]),
  };

  // Hyperdrive's timeout interrupts nothing, and Neon's protocol doesn't tell us of someone else's cancel.
  test.for([
    ['pg', 'our timeout'],
    ['pg', "someone else's cancel"],
    ['pg', 'a terminated backend'],
    ['PgBouncer', 'our timeout'],
    ['PgBouncer', "someone else's cancel"],
    ['PgBouncer', 'a terminated backend'],
    ['Hyperdrive', "someone else's cancel"],
    ['Hyperdrive', 'a terminated backend'],
    ['Neon', 'our timeout'],
    ['Neon', 'a terminated backend'],
  ] as const)(
    '%s waits again after %s, and leaves no backend behind',
    async ([driver, cause], { skip }) => {
      const sql = drivers[driver] ?? skip('PgBouncer is not installed');
      const caller = new AbortController();
      const job = newJob();
      const call = callSql(sql, 'enqueue', job, { signal: caller.signal });
      await INTERRUPTIONS[cause](await untilWaiting(call));
      const pid = await untilWaiting(call);
      expect(await local.query('select from leasehold.jobs where id = $1', [job.id])).toHaveLength(
        1,
      );

      caller.abort(new Error('Gave up'));
      await expect(call).rejects.toThrow('Gave up');
      // The real Hyperdrive ends a statement after a minute.
      if (driver === 'Hyperdrive') await INTERRUPTIONS['a terminated backend'](pid);
      await expect.poll(listWaiting, { interval: 5 }).toEqual([]);
    },
  );
});

function listWaiting() {
  const text = `select pid, backend_xid::text as xid from pg_stat_activity where wait_event = 'SyncRep' and backend_type = 'client backend'`;
  return local.query<{ pid: number; xid: string }>(text, []);
}

const seenCommits = new Set<string>();

/** Returns the process id of the next commit that waits for the standby. Throws if the call ends first. */
async function untilWaiting(call: Promise<unknown>): Promise<number> {
  const ended = call.then((rows) => {
    throw new Error(`Acknowledged without the standby: ${JSON.stringify(rows)}`);
  });
  for (;;) {
    await Promise.race([ended, pause(2)]);
    const commit = (await listWaiting()).find(({ xid }) => !seenCommits.has(xid));
    if (commit === undefined) continue;
    seenCommits.add(commit.xid);
    return commit.pid;
  }
}

// These helpers return more arguments than any one routine takes, because `callSql` ignores the others.

function prepare(name: RoutineName, args: Args) {
  return callSql(local, name, args as never);
}

async function queued(more: Args = {}) {
  const job = newJob({ dedup_key: 'key' });
  await prepare('enqueue', job);
  return { job_id: job.id, queue: job.queue, owner: 'ada', claim_id: id(), ...request(), ...more };
}

async function leased(more: Args = {}) {
  const job = await queued();
  const { fencing_token } = await callRow(local, 'claim', job);
  return { ...job, fencing_token, ...more };
}

async function joined() {
  const job = await leased();
  await prepare('spawn', { ...job, name: 'a', jobs: [] });
  await prepare('wait', { ...job, waits: [{ name: 'a/joined', kind: 'join' }] });
  return { ...job, name: 'a/joined', parsed: [] };
}

async function batch(field: string, more: Args = {}) {
  return { owner: 'ada', [field]: [await leased(more)] };
}

async function dead() {
  const job = await leased();
  await prepare('fail', { ...job, error, class: 'permanent' });
  return { ...job, job_ids: [job.job_id], note: 'Seen' };
}

async function succeeded() {
  const job = await leased();
  await prepare('complete', job);
  return { ...job, id: id() };
}

async function escalated() {
  const job = await leased();
  await prepare('escalate', { ...job, question: 'Why?' });
  return { ...job, claim_id: id() };
}

async function withPerson() {
  const job = await escalated();
  const { fencing_token } = await callRow(local, 'claim_as_person', job);
  return { ...job, fencing_token, note: 'Try again' };
}

async function begun(more: Args) {
  const args = { actor: 'ada', key: id(), fingerprint: 'a', seed: id() };
  await prepare('begin_request', args);
  return { ...args, ...more };
}

async function scheduled() {
  const name = id();
  await prepare('put_schedule', newSchedule(name));
  return { name, paused: true, ...request() };
}

async function toRun() {
  const { name } = await scheduled();
  const { updated_at } = await callValue<'get_schedule', Args>(local, 'get_schedule', { name });
  return { name, updated_at, job_id: id(), ...request() };
}

async function limit(): Promise<string> {
  const name = id();
  await local.query('insert into leasehold.limits (id, concurrency) values ($1, 1)', [name]);
  return name;
}
