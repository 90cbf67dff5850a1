import type pg from 'pg';
import { installFaults, type Fault } from '../routine-faults.ts';
import type { Control } from './control.ts';

/**
 * Makes the routines and column defaults of a database read a clock that stands still. Each reading moves it by a
 * microsecond, and `virtual.move` by any time. So the results do not depend on the speed of the machine.
 * The test clock (test/support/clock.ts) would not do: it creeps with the real time, so a seed would not repeat its run.
 *
 * @param faults changes to the routines
 */
export async function installSimulatedClock(
  client: pg.ClientBase,
  faults: readonly Fault[] = [],
): Promise<void> {
  await client.query(`
    create schema virtual;
    create sequence virtual.now_us as bigint;
    create table virtual.start as select date_trunc('milliseconds', clock_timestamp()) as at`);
  const { rows } = await client.query<{ at: string }>('select at::text from virtual.start');
  const start = rows[0]?.at ?? '';
  await client.query(`
    create function virtual.clock() returns timestamptz language sql volatile as
      $$ select timestamptz '${start}' + nextval('virtual.now_us') * interval '1 microsecond' $$;
    -- Reads the clock without moving it.
    create function virtual.peek() returns timestamptz language sql volatile as
      $$ select timestamptz '${start}' + (select last_value from virtual.now_us) * interval '1 microsecond' $$;
    create function virtual.move(p_us bigint) returns bigint language sql volatile as
      $$ select setval('virtual.now_us', (select last_value from virtual.now_us) + p_us + 1) $$;
    create function virtual.started() returns timestamptz language sql volatile as
      $$ select coalesce(nullif(current_setting('virtual.started', true), '')::timestamptz, virtual.clock()) $$`);
  await installFaults(client, [SEEDED_IDS, ...faults], (text) =>
    text
      .replaceAll(/\b(?:clock|statement)_timestamp\(\)/g, 'virtual.clock()')
      .replaceAll('transaction_timestamp()', 'virtual.started()'),
  );
  await client.query(DEFAULTS);
}

/** The ids of questions come from the seed too. */
const SEEDED_IDS: Fault = {
  routine: 'new_job_id',
  from: 'gen_random_uuid()::text',
  to: `overlay(md5(random()::text) placing '8' from 17)`,
};

const DEFAULTS = `
  do $$
  declare d record;
  begin
    for d in
      select a.attrelid::regclass as place, a.attname, pg_get_expr(x.adbin, x.adrelid) as value
      from pg_attrdef x
      join pg_attribute a on a.attrelid = x.adrelid and a.attnum = x.adnum
      join pg_class c on c.oid = x.adrelid
      where c.relnamespace = 'leasehold'::regnamespace and pg_get_expr(x.adbin, x.adrelid) like '%clock_timestamp()%'
    loop
      execute format('alter table %s alter column %I set default %s', d.place, d.attname,
        replace(d.value, 'clock_timestamp()', 'virtual.clock()'));
    end loop;
  end $$`;

/** The time on the clock, in milliseconds since 1970. */
export async function readClock(control: Control): Promise<number> {
  const rows = await control.query<{ ms: number }>(
    'select (extract(epoch from virtual.peek()) * 1000)::float8 as ms',
  );
  return rows[0]?.ms ?? 0;
}

/** The SQL call that moves the clock. */
export function moveCall(milliseconds: number): string {
  return `virtual.move(${Math.max(0, Math.round(milliseconds * 1000))})`;
}
