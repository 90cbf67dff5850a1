/** What happens around the jobs: schedules, owners, the dispatcher's own records, alerts and maintenance. */
import type { Call } from '../app.ts';
import {
  add,
  ask,
  BY_OPERATOR,
  call,
  cancel,
  claim,
  complete,
  DEDUP,
  deploy,
  die,
  dispatch,
  inTurn,
  others,
  pass,
  retain,
  SAME_ID,
  sql,
  start,
  work,
} from '../calls.ts';
import type { Scenes } from '../scene.ts';
import { acquire, ASKS_LATER, declare, LIMITED } from './limits.ts';

const SCHEDULE = { name: 's', cron: '* * * * *', time_zone: 'UTC', queue: 'q', type: 't' };
const REQUEST = { actor: 'shop', key: 'k' };

const putSchedule = (more?: object) =>
  call('put_schedule', (app) => ({
    schedule: { ...SCHEDULE, payload: { name: 's' }, ...more },
    next_slot_at: app.in(5),
    actor: 'op',
  }));
const quarantineSchedule: Call = async (app) => {
  const [due] = await app.rows('due_schedules', { limit: 9 });
  const { decided_until } = (due?.['schedule'] ?? {}) as Record<string, string>;
  if (due)
    await app.call('quarantine_schedule', {
      name: 's',
      decided_until,
      sqlstate: 'XX000',
      message: 'no',
    });
};
/** Runs the schedule by hand for the time that is due, which must get only one job. */
const runSchedule: Call = async (app) => {
  const [row] = await app.query(
    'select leasehold.iso(updated_at) as updated_at, leasehold.iso(coalesce(next_slot_at, (select min(slot_at) from leasehold.schedule_slots))) as at from leasehold.schedules',
  );
  if (row)
    await app.call('run_schedule', { name: 's', ...row, job_id: app.id('run'), actor: 'op' });
};
const takeOutbox =
  (app: string): Call =>
  async (own) =>
    (await own.call('take_outbox', { app })) === null ? 'owner' : 'refused';
const elect = (holder: string) =>
  ask('elect_leader', (app) => ({ served: ['q'], holder: app.id(holder), seconds: 5 }));
const recordAlerts = inTurn(sql('select leasehold.record_alerts(leasehold.problems())'), dispatch);

export const OPERATION_SCENES: Scenes = {
  schedule: {
    given: [putSchedule(), pass(6)],
    calls: {
      fire: (app) => app.fireSchedules(),
      pause: call('set_schedule_paused', { name: 's', paused: true }),
      delete: call('delete_schedule', { name: 's' }),
      edit: call('put_schedule', {
        schedule: { name: 's', payload: { name: 'new' } },
        next_slot_at: null,
        actor: 'op',
        must_exist: true,
      }),
      new_cron: putSchedule({ cron: '0 * * * *', payload: { name: 'hourly' } }),
      quarantine: quarantineSchedule,
    },
    compares: 'select cron, paused_at is null as is_on from leasehold.schedules',
  },
  schedule_run: {
    given: [putSchedule(), pass(6)],
    calls: {
      run: runSchedule,
      fire: (app) => app.fireSchedules(),
      delete: call('delete_schedule', { name: 's' }),
    },
    races: (a, b) => a === 'run' || b === 'run',
  },
  // Of two ticks, only one logs a problem's beginning, and only one runs the retention.
  ticks: {
    given: [start('a'), die('a'), pass(120)],
    calls: {
      problems: ask('note_problems', {}, 'has_ended', 'kind'),
      retention: ask('begin_retention', {
        every_seconds: 60,
        payload_days: 1,
        event_days: 2,
        inbox_days: 2,
      }),
      denied: call('note_permission', { permission: 'p', is_denied: true }),
    },
    races: (a, b) => a === b,
  },
  // Two apps start at once, and want the same job type or the outbox.
  owners: {
    given: [deploy(1, 'q', {}, { app: 'old', types: { u: 'q' } })],
    calls: {
      shop: deploy(1, 'q', {}, { app: 'shop' }),
      office: deploy(1, 'q', {}, { app: 'office' }),
      old_relays: takeOutbox('old'),
      shop_relays: takeOutbox('shop'),
      rename: call('rename_app', { from: 'old', to: 'new' }),
    },
    compares:
      'select type, app from leasehold.job_types union all select null, app from leasehold.outbox_owner order by type',
  },
  // Of two callers, only one may get a yes.
  turns: {
    given: [add('a')],
    calls: {
      elect: elect('one'),
      elect_too: elect('two'),
      maintain: ask('begin_maintenance', { name: 'retention', every_seconds: 60 }),
      production: ask('check_environment', { environment: 'production' }),
      preview: ask('check_environment', { environment: 'preview' }),
      launch: ask(
        'add_launches',
        {
          demands: [{ queue: 'q', weight: 1, slots: 0, missing: 1, seconds: 10 }],
          launch_ids: [SAME_ID],
          seed: 7,
        },
        'queue',
      ),
      claim: claim({ launch_id: SAME_ID }),
    },
  },
  // An HTTP request with an Idempotency-Key, and its repetition.
  request: {
    given: [],
    calls: {
      begin: call('begin_request', { ...REQUEST, fingerprint: 'f', seed: SAME_ID }),
      all: inTurn(
        call('begin_request', { ...REQUEST, fingerprint: 'f', seed: SAME_ID }),
        call('plan_request', { ...REQUEST, plan: {} }),
        call('end_request', { ...REQUEST, status: 201, headers: {}, body: '1' }),
      ),
    },
    compares: 'select count(*) from leasehold.idempotency_keys',
  },
  request_open: {
    given: [call('begin_request', { ...REQUEST, fingerprint: 'f', seed: SAME_ID }), pass(61)],
    calls: {
      begin: call('begin_request', { ...REQUEST, fingerprint: 'f', seed: SAME_ID }),
      plan: ask('plan_request', { ...REQUEST, plan: [1] }),
      plan_other: ask('plan_request', { ...REQUEST, plan: [2] }),
      end: call('end_request', { ...REQUEST, status: 201, headers: {}, body: '1' }),
      give_up: call('end_request', { ...REQUEST, status: null }),
    },
  },
  alerts: {
    given: [start('a'), die('a'), others, pass(300)],
    calls: {
      record: recordAlerts,
      cancel_dead: call('cancel_dead', (app) => ({ job_ids: [app.id('a')], ...BY_OPERATOR })),
    },
  },
  // The statistics must count each attempt once, whoever rolls them up.
  upkeep: {
    given: [
      declare({ l: { concurrency: 1 } }),
      start('a', LIMITED),
      work,
      pass(3600),
      add('b', ASKS_LATER),
      pass(1),
      claim(),
    ],
    calls: {
      retain,
      roll_up: call('roll_up_stats', { limit: 100 }),
      acquire: acquire('b'),
      add: add('c', { ...LIMITED, ...DEDUP }),
      die: die('b'),
    },
    afterwards: [pass(3600), call('roll_up_stats', { limit: 100 })],
    compares:
      'select step_seconds, sum(done) as done, sum(dead) as dead from leasehold.stats group by 1 order by 1',
  },
  // A person's data is erased by its tag.
  erase: {
    given: [start('a', { tags: ['user'] }), complete('a'), start('b', { tags: ['user'] })],
    calls: {
      erase: call('delete_jobs', { ...BY_OPERATOR, tag: 'user' }),
      complete: complete('b'),
      die: die('b'),
      cancel: cancel('b'),
      add: add('c', { tags: ['user'] }),
    },
  },
  sign_out: {
    given: [],
    calls: { end: call('end_session', (app) => ({ session_id: SAME_ID, expires_at: app.in(60) })) },
    compares: 'select id from leasehold.ended_sessions',
  },
  // A job whose row breaks every claim of its queue.
  broken: {
    given: [
      add('a'),
      add('b'),
      (app) =>
        app.query(
          `update leasehold.job_state set fencing_token = 9223372036854775807 where job_id = '${app.id('a')}'`,
        ),
    ],
    calls: {
      quarantine: call('quarantine_broken', { queue: 'q' }),
      cancel: cancel('a'),
      cancel_b: cancel('b'),
    },
    atOnce: cancel('a'),
  },
};
