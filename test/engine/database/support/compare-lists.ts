/**
 * Sends a list to a routine and rolls back, then sends its items one by one and rolls back. Both ways must give the same
 * responses, make the same changes to every table, and leave the jobs in the same order.
 */
import * as fc from 'fast-check';
import type pg from 'pg';
import { expect } from 'vitest';

import { START_MS } from '../../../support/conditions.ts';
import { ID_PREFIX, toRejection } from './random-scene.ts';
import type { Row, Scene, Session } from './random-scene.ts';

export interface Property<Item = unknown, Shared = unknown, Response = unknown> {
  list(scene: Scene): fc.Arbitrary<Item[]>;
  /** The arguments that all calls have in common. */
  shared?(scene: Scene): fc.Arbitrary<Shared>;
  /** Runs first in both transactions. */
  before?(db: Session, shared: Shared, items: Item[]): Promise<unknown>;
  many(db: Session, items: Item[], shared: Shared): Promise<Response[]>;
  /** The single call, which also gets the responses so far. Default: `many` with a list of one. */
  one?(db: Session, item: Item, shared: Shared, earlier: Response[]): Promise<Response[]>;
  /** The order of the single calls, if the routine doesn't follow that of its list. It gets the responses to the list. */
  order?(items: Item[], responses: Response[], scene: Scene): Item[];
  /** Combines the responses, if a list doesn't get one for each item. */
  total?(responses: Response[]): unknown;
  /** What may differ: a `table`, its rows of one type as `table:type`, a `table.field`, a `response.field` or an `order.name`. */
  readonly ignores?: readonly string[];
  /** Holds the lock of a deploy, during which a call only notes which wait lists of limits should advance. */
  readonly duringDeploy?: boolean;
  /** How many lists to try on each scene. Default: 1. */
  readonly runs?: number;
}

/** How the ids of hooks, undos and questions begin. */
const COUNTED = `${ID_PREFIX}f`;

/**
 * Makes a run depend on its seed alone. The clock moves by 4 µs whenever it is read, and at no other time, and the
 * ids of hooks and undos are counted. Also adds the function that reads all tables.
 */
export async function prepareDatabase(pool: pg.Pool): Promise<void> {
  const start = `timestamptz '${new Date(START_MS).toISOString()}'`;
  await pool.query(`
    create or replace function test_clock.show(p_real timestamptz, p_offset_us bigint default null) returns timestamptz
      language plpgsql stable as $$ begin return ${start} + test_clock.ahead_us() * interval '1 microsecond'; end $$;
    create or replace function pg_catalog.clock_timestamp() returns timestamptz language plpgsql as $$
      begin return ${start} + (test_clock.read('test_clock.offset_us') + nextval('test_clock.added_jobs')) * interval '1 microsecond'; end $$;
    -- The jobs of a list are due a microsecond apart, and the clock must pass them all during the call, as a real one does.
    alter sequence test_clock.added_jobs increment 4;
    create sequence test_clock.ids;
    create or replace function leasehold.new_job_id() returns uuid
      return ('${COUNTED}' || lpad(nextval('test_clock.ids')::text, 11, '0'))::uuid;

    do $$ begin execute (
      select format('create function test_fixture.read_tables(p_all boolean) returns json language plpgsql as %L', format(
        'begin return (select json_object_agg(name, rows) from (values %s) t (name, rows) where rows is not null); end',
        string_agg(format(
          '(%L, (select json_object_agg(ctid, case when p_all or age(xmin) <= 0 then t end order by %s) from %s t))',
          c.relname, substring(pg_get_constraintdef(k.oid) from '\\((.*)\\)'), c.oid::regclass), ', ')))
      from pg_class c join pg_constraint k on k.conrelid = c.oid and k.contype = 'p' where c.relnamespace = 'leasehold'::regnamespace
    ); end $$`);
}

export const RESTART = `select setval('test_clock.offset_us', 0), setval('test_clock.added_jobs', 1), setval('test_clock.ids', 1)`;

/** Each table's rows by their `ctid`, in the order of the primary key. After a call, a row that it didn't write is null. */
type Tables = Record<string, Record<string, Row | null>>;

/**
 * Times are rounded and serial numbers are left out, so we compare the orders that follow from them. Keys have no order among each
 * other, and a hook has none among the jobs of the list that caused it. Ties go against the order of ids, so that they show.
 */
const READ = `
  select test_fixture.read_tables($1) as tables, json_build_object(
    'due', array(select job_id from leasehold.job_state where lane between leasehold.lane('urgent') and leasehold.lane('low')
      order by queue, lane, ordering_key, starts_with(job_id::text, '${COUNTED}'), run_at, job_id desc),
    'keys', array(select job_id from leasehold.job_state where ordering_key is not null order by queue, ordering_key, key_seq, job_id),
    'limits', array(select job_id || step from leasehold.tickets order by key_id, flow_id, place, 1),
    'steps', array(select job_id || name from leasehold.steps order by job_id, id)
  ) as order`;
/** In these tables, a second equal row means nothing. */
const TO_DO_LISTS = ['jobs_to_wake', 'limit_checks', 'keys_to_check'];
const SERIALS = ['xact_id', 'next_xid', 'key_seq', 'place', 'min_place', 'step_id'];

/** Returns a function that checks a property on the scene as it is now, and tells whether any of its lists had an effect. */
export async function compareOn(db: Session, scene: Scene, deploy: Session) {
  const read = async (all: boolean) =>
    (await db.client.query({ name: 'read', text: READ, values: [all] })).rows[0] as {
      tables: Tables;
      order: Row;
    };
  const start = await read(true);
  // A rollback doesn't reset sequences.
  const [sequences] = await db.query<{ reset: string }>(`
    select string_agg(format('setval(%L, %s)', schemaname || '.' || sequencename, coalesce(last_value, 1)), ', ') as reset from pg_sequences`);

  return async (property: Property, seed: number): Promise<boolean> => {
    const { ignores = [], runs = 1 } = property;
    const observe = async (responses: unknown[], run: () => Promise<unknown>) => {
      await db.client.query('begin');
      try {
        if (property.duringDeploy)
          await deploy.query('select pg_advisory_lock(leasehold.declared_limits_lock_id())');
        await run();
        await db.asIfCommitted();
        const { tables, order } = await read(false);
        return {
          response: JSON.parse(
            show('response', property.total ? [property.total(responses)] : responses, ignores),
          ) as unknown[],
          changes: listChanges(start.tables, tables, ignores),
          order: JSON.parse(show('order', order, ignores)) as Row,
        };
      } catch (thrown) {
        const { code, message } = toRejection(thrown);
        return { code, message: message.replace('[0]', `[${responses.length}]`) };
      } finally {
        if (property.duringDeploy) await deploy.query('select pg_advisory_unlock_all()');
        await db.client.query(`rollback; select ${sequences?.reset}`);
      }
    };
    let hadEffect = false;
    await db.query(`select ${sequences?.reset}`);
    await fc.assert(
      fc.property(
        property.list(scene),
        property.shared?.(scene) ?? fc.constant({}),
        async (items, shared) => {
          const toList: unknown[] = [];
          const many = await observe(toList, async () => {
            await property.before?.(db, shared, items);
            toList.push(...(await property.many(db, items, shared)));
          });
          const toItems: unknown[] = [];
          const oneByOne = await observe(toItems, async () => {
            await property.before?.(db, shared, items);
            for (const item of property.order?.(items, toList, scene) ?? items)
              toItems.push(
                ...(await (property.one?.(db, item, shared, toItems) ??
                  property.many(db, [item], shared))),
              );
          });
          expect(many).toEqual(oneByOne);
          hadEffect ||=
            many.changes !== undefined && many.changes.length + many.response.flat().length > 0;
        },
      ),
      // The bias would spend our few runs on the shortest lists.
      { seed, numRuns: runs, plugins: [fc.unbiased()] },
    );
    return hadEffect;
  };
}

/** Lists the rows that went and came, as a diff does. */
function listChanges(before: Tables, after: Tables, ignores: readonly string[]): string[] {
  return Object.keys({ ...before, ...after }).flatMap((table) => {
    if (ignores.includes(table)) return [];
    const onlyIn = (one: Tables, other: Tables) =>
      Object.entries(one[table] ?? {})
        .filter(
          ([ctid, row]) =>
            other[table]?.[ctid] === undefined &&
            !ignores.includes(`${table}:${String(row?.['type'])}`),
        )
        .map(([, row]) => show(table, row, ignores));
    const [went, came] = [onlyIn(before, after), onlyIn(after, before)];
    const changes = [
      ...went.filter((row) => !came.includes(row)).map((row) => `old ${table} ${row}`),
      ...came.filter((row) => !went.includes(row)).map((row) => `new ${table} ${row}`),
    ];
    // A queue's events are about different jobs, so their order means nothing.
    if (table === 'queue_events') return changes.toSorted();
    return TO_DO_LISTS.includes(table) ? [...new Set(changes)].toSorted() : changes;
  });
}

/** Returns JSON in which times and durations are rounded to a tenth of a second, because single calls read the clock more often. */
function show(source: string, data: unknown, ignores: readonly string[]): string {
  const round = (ms: number) => Math.round(ms / 100) / 10;
  return JSON.stringify(data, (field, value: unknown) => {
    if (value === null || SERIALS.includes(field) || ignores.includes(`${source}.${field}`))
      return undefined;
    if (field.endsWith('_ms')) return `${round(Number(value))} s`;
    if (typeof value === 'number') return field === 'id' ? undefined : Number(value.toFixed(2));
    return value;
  }).replaceAll(/\d{4}-\d\d-\d\dT[\d:.+Z-]+/g, (time) => `${round(Date.parse(time) - START_MS)} s`);
}
