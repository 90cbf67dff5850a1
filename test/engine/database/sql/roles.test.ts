import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { createTestDatabase, userWith } from '../../../support/database.ts';
import type { TestDatabase } from '../../../support/database.ts';
import { sourceFiles } from '../../../../infra/generate/source-files.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';

let db: TestDatabase;
beforeAll(async () => {
  db = await createTestDatabase();
});
afterAll(() => db.drop());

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
  'check_cancelled',
  'claim',
  'complete_batch',
  'has_due',
  'complete',
  'decline',
  'escalate',
  'fail',
  'heartbeat',
  'release',
  'quarantine_broken',
  'load_children',
  'load_steps',
  'load_ended_steps',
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
  'dashboard_at',
  'due_queues',
  'log_end',
  'events_since',
  'get_job',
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
  'list_children',
  'list_dead_jobs',
  'list_errors',
  'list_escalations',
  'list_jobs',
  'list_outbox_events',
  'list_queues',
  'list_schedules',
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
  ...OPERATOR,
  'apply_declarations',
  'check_environment',
  'move_jobs',
  'resolve_declarations',
  'begin_request',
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
];

/** Runs statements as this role. */
async function runAs<Result>(
  role: string,
  run: (
    query: (text: string, values?: unknown[]) => Promise<Record<string, unknown>[]>,
  ) => Promise<Result>,
): Promise<Result> {
  const client = await db.pool.connect();
  try {
    await client.query(`set session authorization ${await userWith(db.pool, role)}`);
    return await run(
      async (text, values) => (await client.query(text, values)).rows as Record<string, unknown>[],
    );
  } finally {
    await client.query('reset session authorization');
    client.release();
  }
}

describe('leasehold.apply_grants', () => {
  test.each([
    ['producer', PRODUCER],
    ['signaler', SIGNALER],
    ['worker', WORKER],
    ['consumer', CONSUMER],
    ['reader', READER],
    ['operator', OPERATOR],
    ['deleter', DELETER],
    ['service', SERVICE],
  ])('%s can execute exactly its routines, and use no table directly', async (name, routines) => {
    const role = await userWith(db.pool, name);
    const { rows } = await db.pool.query<{ proname: string }>(
      `select distinct p.proname from pg_proc p
       where p.pronamespace = 'leasehold'::regnamespace and has_function_privilege($1, p.oid, 'execute')`,
      [role],
    );
    expect(rows.map((row) => row.proname).sort()).toEqual([...new Set(routines)].sort());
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

  test('a producer can add a job and do nothing else with it', async () => {
    await runAs('producer', async (query) => {
      const [row] = await query(
        `select outcome, job_id from leasehold.enqueue(leasehold.new_job_id(), 'roles', 't', '1')`,
      );
      expect(row).toMatchObject({ outcome: 'created' });
      await expect(query('select * from leasehold.jobs')).rejects.toMatchObject({ code: '42501' });
      await expect(query('select leasehold.get_job($1)', [row?.['job_id']])).rejects.toMatchObject({
        code: '42501',
      });
      await expect(
        query(`select leasehold.claim('roles', 'w', $1)`, [uuidv7()]),
      ).rejects.toMatchObject({
        code: '42501',
      });
    });
  });

  test('a producer can append an event, but read nothing', async () => {
    await runAs('producer', async (query) => {
      const [row] = await query(
        `select outcome, event_id from leasehold.append_event(leasehold.new_job_id(), 'order', 'roles', 'order.placed', '1')`,
      );
      expect(row).toMatchObject({ outcome: 'appended' });
      for (const text of [
        'select * from leasehold.outbox_events',
        `select * from leasehold.claim_events('r', gen_random_uuid())`,
        `select * from leasehold.skip_events('[]', 'r', 'a')`,
        'select * from leasehold.events_since(null, 1)',
      ]) {
        await expect(query(text)).rejects.toMatchObject({ code: '42501' });
      }
    });
  });

  test('a consumer can record events, but neither publish nor skip them', async () => {
    await runAs('consumer', async (query) => {
      const [row] = await query(`select outcome from leasehold.accept_event('c', 'e1')`);
      expect(row).toEqual({ outcome: 'accepted' });
      for (const text of [
        `select * from leasehold.claim_events('r', gen_random_uuid())`,
        `select * from leasehold.replay_events('[]', 'r', 'a')`,
        `select * from leasehold.append_event(leasehold.new_job_id(), 'order', 'r', 't', '1')`,
      ]) {
        await expect(query(text)).rejects.toMatchObject({ code: '42501' });
      }
    });
  });

  test('a worker can claim and complete jobs, but not cancel them', async () => {
    await runAs('worker', async (query) => {
      const [job] = await query(`select * from leasehold.claim('roles', 'w', $1)`, [uuidv7()]);
      const lease = [job?.['job_id'], 'w', job?.['fencing_token']];
      expect(await query('select outcome from leasehold.heartbeat($1, $2, $3, 1)', lease)).toEqual([
        { outcome: 'held' },
      ]);
      expect(await query('select outcome from leasehold.complete($1, $2, $3)', lease)).toEqual([
        { outcome: 'succeeded' },
      ]);
      await expect(
        query(`select leasehold.cancel($1, 'w')`, [job?.['job_id']]),
      ).rejects.toMatchObject({
        code: '42501',
      });
    });
  });

  test('a worker cannot answer a question in the name of the person who has it', async () => {
    await addJob(db.sql, { queue: 'refunds' });
    const parent = await claimJob(db.sql, 'refunds', 'w');
    await callStep(db.sql, parent, 'wait', 'approve', 'question', null, { question: 'Refund?' });
    const { rows } = await db.pool.query<{ job_id: string; fencing_token: string }>(
      `select * from leasehold.claim_as_person('maria', gen_random_uuid(), '["refunds"]')`,
    );
    const lease = [rows[0]?.job_id, 'maria', rows[0]?.fencing_token];
    const answer = (routine: string) =>
      `select outcome from leasehold.${routine}($1, $2, $3, '"refund"')`;
    await runAs('worker', async (query) => {
      expect(await query(answer('complete'), lease)).toEqual([{ outcome: 'lease_lost' }]);
      await expect(query(answer('complete_as_person'), lease)).rejects.toMatchObject({
        code: '42501',
      });
    });
    await runAs('operator', async (query) => {
      expect(await query(answer('complete_as_person'), lease)).toEqual([{ outcome: 'succeeded' }]);
    });
  });

  test('a worker can end a step only under its lease, not as a person', async () => {
    const jobId = await addJob(db.sql, { queue: 'charges' });
    const lease = await claimJob(db.sql, 'charges', 'w');
    await callStep(db.sql, lease, 'save_step', 'charge', 'begun');
    await callRow(db.sql, 'snooze', { ...lease, delay_ms: 60_000 });
    await runAs('worker', async (query) => {
      for (const [owner, token] of [
        ['maria', null],
        ['w', null],
        ['w', lease.fencing_token],
        [null, null],
      ]) {
        expect(
          await query(`select outcome from leasehold.save_step($1, $2, $3, 'charge', 'done')`, [
            jobId,
            owner,
            token,
          ]),
        ).toEqual([{ outcome: 'lease_lost' }]);
      }
      for (const text of [
        `select leasehold.resolve_step('${jobId}', 'charge', false, null, 'maria')`,
        `select leasehold.claim_as_person('maria', gen_random_uuid())`,
        `select leasehold.add_launches('[]')`,
      ]) {
        await expect(query(text)).rejects.toMatchObject({ code: '42501' });
      }
    });
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.steps,
    ).toMatchObject([{ state: 'uncertain' }]);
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
});
