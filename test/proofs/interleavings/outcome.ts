/** After a race, the app runs until nothing is left to do. The *outcome* is how everything has ended by then. */
import { hash } from 'node:crypto';

import { FIND_FAULTS } from '../../support/sql/invariants.ts';
import { App } from './app.ts';
import type { Memory } from './app.ts';
import type { Scene } from './scene.ts';
import type { Stage } from './stage.ts';

export interface Outcome {
  /** The states of the jobs with each name, oldest first. A hook is named after its job, as in `a.onDead`. */
  readonly jobs: Readonly<Record<string, readonly string[]>>;
  /** The versions that receivers and consumers got, in order. */
  readonly received: Readonly<Record<string, readonly number[]>>;
  /** The tables that hold unfinished work. */
  readonly left: readonly string[];
  /** The rows of the scene's own query. */
  readonly rows?: unknown;
}

export interface Drained {
  readonly outcome: Outcome;
  /** The names of the jobs with an ordering key, in the order in which they started. A rerun of `a` is `a2`. */
  readonly starts: readonly string[];
  /** When the last thing happened, in seconds. */
  readonly endedAt: number;
  /** Broken invariants, and errors during the drain. */
  readonly faults: readonly string[];
}

/** The state of a job that could still run, but for which the dispatcher has no timer. */
export const LIVE = 'live';

const UNFINISHED = [
  'tickets',
  'outbox_pending',
  'inbox_parked',
  'rollbacks where ended_at is null',
  `undos where state = 'owed'`,
];
/** The rows in these tables must not outlive their job, because they hold its data. */
const PARTS_OF_JOBS = ['signals', 'steps', 'output_chunks', 'job_events', 'job_tags'];

const READ_OUTCOME = `
  select
    (select coalesce(jsonb_object_agg(name, states), '{}') from (
      select concat(j.payload ->> 'name', substring(j.type from '[.].*')) as name,
        jsonb_agg(concat_ws(' ', f.state, nullif(f.result::text, '[]'),
          case when s.lane = 8 then 'dead' when s.lane in (6, 7) then 'escalated' when s.lane is not null then '${LIVE}' end,
          substring(f.reason from '^(?:replaced|expired)'),
          (select 'unread:' || sum((e.details ->> 'count')::int) from leasehold.job_events e where e.job_id = j.id and e.type = 'signals_unread')
        ) order by j.created_at) as states
      from leasehold.jobs j left join leasehold.finished_jobs f on f.job_id = j.id left join leasehold.job_state s on s.job_id = j.id
      group by 1) x) as jobs,
    array_remove(array[${UNFINISHED.map((rows) => `(select '${rows.split(' ')[0]}' from leasehold.${rows} limit 1)`).join()}], null) as left,
    array_remove(array[${PARTS_OF_JOBS.map((table) => `(select '${table}' from leasehold.${table} where job_id not in (select id from leasehold.jobs) limit 1)`).join()}], null) as orphans,
    extract(epoch from greatest((select max(at) from leasehold.job_events), (select max(at) from leasehold.outbox_published)))::float8 as at`;

/** What differs between two runs without mattering: random ids, fractions of seconds, transaction ids and hashes. */
const NOISE = /\w{8}-\w{4}-(?!7000-8000)\w{4}-\w{4}-\w{12}|\.\d+|"\d{3,}(?:_\w+)?"/g;

/**
 * Returns a function that drains the stage after a race of this scene. Most races leave a state that an earlier one left, so it
 * remembers their outcomes.
 */
export function createDrainer(stage: Stage, scene: Scene) {
  const known = new Map<string, Drained>();
  /** @param kind races of different kinds share no outcome, because the audit also reads the order of their commits */
  return async (memory: Memory, kind: string): Promise<Drained> => {
    const { rows } = await stage.admin.query<{ dump: string }>({
      name: 'dump',
      text: 'select jsonb_object_agg(name, rows)::text as dump from gaps.dump()',
    });
    const inSeconds = { nowMs: memory.nowMs / 1000, timerMs: memory.timerMs / 1000 };
    const state = `${kind} ${rows[0]?.dump} ${JSON.stringify({ ...memory, ...inSeconds })}`;
    const key = hash('sha1', state.replaceAll(NOISE, '?'));
    if (!known.has(key)) known.set(key, await drain(stage, scene, memory));
    return known.get(key) as Drained;
  };
}

async function drain(stage: Stage, scene: Scene, memory: Memory): Promise<Drained> {
  const app = new App(stage, memory);
  const faults = await audit(stage);
  try {
    await scene.atOnce?.(app);
    await app.drain();
    for (const call of scene.afterwards ?? []) {
      await call(app);
      await app.drain();
    }
  } catch (error) {
    faults.push(`After the race: ${(error as Error).message}`);
  }
  type Read = Pick<Outcome, 'jobs' | 'left'> & { orphans: string[]; at: number };
  const { rows } = await stage.admin.query<Read>({ name: 'outcome', text: READ_OUTCOME });
  const { jobs, left, orphans, at } = rows[0] as Read;
  faults.push(...orphans.map((table) => `Rows of ${table} have outlived their job.`));
  faults.push(...(await audit(stage)));
  const own = scene.compares && { rows: (await stage.admin.query(scene.compares)).rows };
  const outcome = { jobs, received: memory.received, left, ...own };
  const starts = Object.values(memory.started).map((name, index, all) =>
    all.indexOf(name) === index ? name : `${name}2`,
  );
  return { outcome, starts, endedAt: at, faults: [...new Set(faults)] };
}

async function audit({ admin }: Stage): Promise<string[]> {
  type Found = Record<'rule' | 'text', string>;
  const { rows } = await admin.query<Found>({ name: 'audit', text: FIND_FAULTS });
  return rows.map(({ rule, text }) => `Audit, ${rule}: a job or event ${text}.`);
}
