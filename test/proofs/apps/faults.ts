/**
 * Deliberate faults for each rule, to show that its checks can fire. Each is a trigger in the app's database. So it does not
 * depend on the text of a routine.
 */
import type { FeatureName } from './features.ts';

export interface Fault {
  readonly rule: number;
  readonly name: string;
  /** A part of the violation's text, if the fault is meant for one of the rule's checks. */
  readonly says?: string;
  /** An app with these features shows it. */
  readonly features: readonly FeatureName[];
  /** When the trigger fires, and on which table of the schema `leasehold`. */
  readonly on: readonly [event: string, table: string];
  /** Its statements. They may change `new`. */
  readonly body: string;
}

const ERROR_AS_RESULT = `if new.state = 'retrying' then
  new.state := 'done'; new.result := 'null'; new.position := leasehold.next_position(new.job_id); end if`;

export const FAULTS: readonly Fault[] = [
  {
    rule: 1,
    name: 'a job that waits forgets its steps',
    features: ['steps', 'sleeps'],
    on: ['before insert', 'job_events'],
    body: `delete from leasehold.steps where job_id = new.job_id and name in ('one', 'two') and new.type = 'suspended'`,
  },
  {
    rule: 1,
    name: 'a job that fails forgets its named calls',
    says: 'successors',
    features: ['poller'],
    on: ['before insert', 'job_events'],
    body: `delete from leasehold.steps where job_id = new.job_id and new.type = 'failed'`,
  },
  {
    rule: 1,
    name: 'a job loses its unique key',
    says: 'letters from',
    features: ['fanOuts'],
    on: ['before insert', 'jobs'],
    body: 'new.unique_key := null',
  },
  {
    rule: 2,
    name: 'a job with a priority is not stored completely',
    features: ['priority'],
    on: ['before insert', 'job_state'],
    body: `if new.home_lane <> leasehold.lane('normal') then return null; end if`,
  },
  {
    rule: 3,
    name: 'a producer holds a lock until it commits',
    features: ['transactions'],
    on: ['before insert', 'jobs'],
    body: 'perform pg_advisory_xact_lock(1)',
  },
  {
    rule: 4,
    name: 'a delayed job holds up its whole queue',
    features: ['delay'],
    on: ['before insert', 'job_state'],
    body: `new.run_at := greatest(new.run_at,
      (select max(run_at) from leasehold.job_state where queue = new.queue and lane <> leasehold.lane('leased')))`,
  },
  {
    rule: 4,
    name: 'a sleep ends too late for the leader',
    says: 'cron',
    features: ['functions', 'sleeps'],
    on: ['before update', 'job_state'],
    body: `if old.lane = leasehold.lane('leased') and new.lane <> old.lane then new.run_at := now() + interval '1 hour'; end if`,
  },
  {
    rule: 4,
    name: 'a step that waits for a limit gets no ticket',
    features: ['steps', 'parallelSteps', 'stepLimits', 'enqueueList'],
    on: ['before insert', 'tickets'],
    body: 'return null',
  },
  {
    rule: 5,
    name: 'a job is dropped after its first step',
    features: ['steps'],
    on: ['after insert', 'steps'],
    body: `perform leasehold.cancel(new.job_id, 'leasehold', 'expired')`,
  },
  {
    rule: 6,
    name: 'a piece of a stream stands twice',
    features: ['streams'],
    on: ['before insert', 'output_chunks'],
    body: `new.value := to_jsonb(repeat(new.value #>> '{}', 2))`,
  },
  {
    rule: 7,
    name: 'results are left out',
    features: ['children', 'join'],
    on: ['before insert', 'job_events'],
    body: 'new.result := null',
  },
  {
    rule: 8,
    name: 'a parent does not know its children',
    features: ['children', 'delay', 'signals', 'cancel'],
    on: ['before insert', 'children'],
    body: 'return null',
  },
  {
    rule: 9,
    name: 'the database forgets onDead',
    features: ['deaths', 'onDead'],
    on: ['before insert or update', 'queues'],
    body: `new.declared := (select jsonb_object_agg(key, value) from jsonb_each(new.declared) where key not like 'on_dead%')`,
  },
  {
    rule: 10,
    name: 'the database forgets a concurrency',
    features: ['concurrency', 'enqueueList'],
    on: ['before insert or update', 'queues'],
    body: 'new.concurrency := null',
  },
  {
    rule: 10,
    name: 'a job gets the default number of attempts',
    says: 'attempts instead',
    features: ['coldStart', 'queueAttempts'],
    on: ['before insert or update', 'jobs'],
    body: 'new.max_attempts := 15',
  },
  {
    rule: 10,
    name: 'a schedule stays without its cron line',
    says: 'outlived',
    features: ['changedCron', 'rollingDeploy'],
    on: ['before delete', 'schedules'],
    body: 'return null',
  },
  {
    rule: 10,
    name: 'a permit does not count',
    says: 'the permits of',
    features: ['jobLimits', 'enqueueList'],
    on: ['before insert or update', 'permits'],
    body: `new.state := 'spent'`,
  },
  {
    rule: 10,
    name: 'a bucket is always full',
    says: 'the bucket of',
    features: ['steps', 'jobLimits', 'stepLimits', 'enqueueList'],
    on: ['before insert or update', 'limit_keys'],
    body: 'new.debt := 0',
  },
  {
    rule: 11,
    name: 'a job loses the version of its payload',
    says: 'misread',
    features: ['changedSchema', 'rollingDeploy', 'coldStart', 'steps'],
    on: ['before insert', 'jobs'],
    body: 'new.schema_version := 1',
  },
  {
    rule: 11,
    name: 'a job forgets which app added it',
    says: 'misread',
    features: ['newField', 'rollingDeploy', 'coldStart', 'steps'],
    on: ['before insert', 'jobs'],
    body: 'new.build_app := null',
  },
  {
    rule: 1,
    name: 'a step forgets which build stored it',
    says: 'ran it again',
    features: ['changedSteps', 'rollingDeploy'],
    on: ['before insert or update', 'steps'],
    body: 'new.build := null',
  },
  {
    rule: 11,
    name: "a step's error is stored as its result",
    says: 'succeeded without',
    features: ['undos'],
    on: ['before insert', 'steps'],
    body: ERROR_AS_RESULT,
  },
  {
    rule: 11,
    name: 'a step that has returned at the time limit counts as done',
    says: 'cut short',
    features: ['codeDuringWaits', 'loopsUntilSignal', 'timeLimits'],
    on: ['before insert', 'steps'],
    body: ERROR_AS_RESULT,
  },
  {
    rule: 11,
    name: 'Retry forgets an error that the handler has caught',
    says: 'after its undo',
    features: ['undos', 'retriedSteps'],
    on: ['before insert', 'job_events'],
    body: `delete from leasehold.steps where job_id = new.job_id and new.type = 'retried'`,
  },
  {
    rule: 11,
    name: 'jobs with equal payloads share an idempotency key',
    says: 'under one key',
    features: ['fanOuts'],
    on: ['before insert', 'jobs'],
    body: `new.origin := jsonb_build_object('idempotency_key', md5(new.payload::text)::uuid)`,
  },
  {
    rule: 11,
    name: 'a backfill forgets who added a job',
    says: 'after a backfill',
    features: ['backfills'],
    on: ['before insert', 'jobs'],
    body: 'new.added_by := null',
  },
];

export function toSql({ on: [event, table], body }: Fault): string {
  return `
    create function leasehold.fault() returns trigger language plpgsql as $$ begin ${body}; return new; end $$;
    create trigger fault ${event} on leasehold.${table} for each row execute function leasehold.fault()`;
}
