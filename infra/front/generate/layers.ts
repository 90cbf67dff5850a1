/**
 * The ways in which the front calls a routine of its databases. Each way is a schema, with functions named like the routines:
 *
 * - `leasehold_proxy.claim(database, …)` is the bare call by PL/Proxy.
 * - `leasehold_one.claim(database, …)` also handles errors. It returns the rows as an array.
 * - `leasehold_queue.claim(queue, …)` calls the database of a queue, and follows a move. A null queue means home.
 * - `leasehold_all.claim(…)` calls each database. For one that is down, it returns one row with `is_left_out`.
 */
import type { Signature } from './signatures.ts';

/** By schema. A layer calls only layers that come later here. */
export const LAYERS = {
  leasehold_all: allDatabases,
  leasehold_queue: databaseOfQueue,
  leasehold_one: oneDatabase,
  leasehold_proxy: proxy,
};

/** The type of one result row at the front. */
export function rowType({ name, columns, type }: Signature): string {
  if (columns !== null) return `leasehold_proxy.${name}`;
  return type === 'void' ? 'text' : type;
}

/** The arguments that pass all parameters on, after `first`. */
export function argumentsOf({ parameters }: Signature, ...first: string[]): string {
  return [...first, ...parameters.map(({ name }) => name)].join(', ');
}

function head(schema: string, routine: Signature, ...first: string[]): string {
  const parameters = [...first, ...routine.parameters.map(({ name, type }) => `${name} ${type}`)];
  return `create or replace function ${schema}.${routine.name}(${parameters.join(', ')})`;
}

function allDatabases(routine: Signature): string {
  // A read is repeated if a queue has moved meanwhile, because it may have missed the queue in both databases.
  const isDone = routine.isReadOnly ? 'v_placements = leasehold_front.placements_hash()' : 'true';
  return `${head('leasehold_all', routine)}
returns table (database text, answer ${rowType(routine)}, is_left_out boolean) language plpgsql as $$
declare
  v_databases constant text[] := array(select d.name from leasehold_front.databases d order by d.name);
  v_placements text;
  v_rows ${rowType(routine)}[];
  v_from text[];
  v_left_out text[];
begin
  loop
    select leasehold_front.placements_hash(), '{}', '{}', '{}' into v_placements, v_rows, v_from, v_left_out;
    foreach database in array v_databases loop
      begin
        perform leasehold_front.refuse_if_hanging(database);
        v_rows := v_rows || leasehold_one.${routine.name}(${argumentsOf(routine, 'database')});
        v_from := v_from || array_fill(database, array[cardinality(v_rows) - cardinality(v_from)]);
      exception
        when sqlstate '08LH1' then v_left_out := v_left_out || database;
        when sqlstate 'LH0M1' then perform leasehold_front.look_again_soon();
      end;
    end loop;
    exit when ${isDone};
  end loop;
  if v_left_out = v_databases then
    perform leasehold_front.raise_unavailable(v_left_out[1]);
  end if;
  return query select unnest(v_from), unnest(v_rows), false;
  return query select unnest(v_left_out), null::${rowType(routine)}, true;
end $$;`;
}

function databaseOfQueue(routine: Signature): string {
  return `${head('leasehold_queue', routine, 'at_queue text')}
returns ${rowType(routine)}[] language plpgsql as $$
declare
  v_database text;
begin
  loop
    -- This read locks the table until the call ends. A move waits for that before it deletes the old rows.
    v_database := leasehold_front.database_of(at_queue);
    begin
      return leasehold_one.${routine.name}(${argumentsOf(routine, 'v_database')});
    exception when sqlstate 'LH0M1' then
      perform leasehold_front.wait_for_move(at_queue, v_database);
    end;
  end loop;
end $$;`;
}

function oneDatabase(routine: Signature): string {
  return `${head('leasehold_one', routine, 'at_database text')}
returns ${rowType(routine)}[] language plpgsql as $$
declare
  v_began constant timestamptz := clock_timestamp();
  v_rows ${rowType(routine)}[];
  v_hint text;
  -- An assignment is cheaper than "perform", which runs a whole query.
  v_unused text := leasehold_front.admit_call(at_database);
begin
  for v_try in 1 .. 2 loop
    begin
      v_rows := array(select leasehold_proxy.${routine.name}(${argumentsOf(routine, 'at_database')}));
      exit;
    exception when others or query_canceled then
      get stacked diagnostics v_hint = pg_exception_hint;
      perform leasehold_front.handle_error(at_database, v_began, v_try = 1, sqlstate, sqlerrm, v_hint);
    end;
  end loop;
  v_unused := leasehold_front.set_hanging(at_database, null);
  return v_rows;
end $$;`;
}

function proxy(routine: Signature): string {
  // By name, so that the call still works after a migration has added a column. Quotes hide a name from PL/Proxy.
  const columns = routine.columns?.replaceAll(/"?(\w+)"? [^,]+/g, '"$1"') ?? '*';
  return `${head('leasehold_proxy', routine, 'at_database text')}
returns setof ${rowType(routine)} language plproxy as $$
  cluster leasehold_front.server_of(at_database);
  run on 0;
  select ${columns} from ${routine.schema}.${routine.name}(${argumentsOf(routine)});
$$;`;
}
