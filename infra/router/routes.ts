/**
 * Where a routine runs behind a shard router. Each public routine names its route in the comment after it:
 *
 *     comment on function leasehold.cancel is 'roles: operator; router: job';
 *
 * Most routes are one word:
 * - `queue`, `job`, `schedule`: the database of `p_queue`, of `p_job_id`, or of the schedule `p_name`.
 * - `home`: the home database.
 * - `rows`, `sum`: all databases, with their rows joined or their numbers added up.
 * - `local`: the shard router runs the routine itself.
 * - `by hand`: the body is in `sql/routes.sql`.
 *
 * `NAMED` and `FORMS` below have the others. During a move, two databases have rows of a queue. So a route over all databases
 * counts a row only if `leasehold_router.database_of` its queue is the database that returned it.
 */
import { listArguments, readSqlFile, rowType } from './signatures.ts';
import type { Signature } from './signatures.ts';

export const LOCAL = 'local';

/** Writes a body in PL/pgSQL. `groups` are those of the route's pattern. */
type Writer = (routine: Signature, ...groups: string[]) => string;

const JOB_QUEUE = 'leasehold_router.queue_of_job(p_job_id)';

/** Short names for longer routes. */
const NAMED: Readonly<Record<string, string>> = {
  queue: 'queue of p_queue',
  job: `queue of ${JOB_QUEUE}`,
  schedule: 'queue of leasehold_router.queue_of_schedule(p_name)',
  home: 'queue of null',
  sum: 'merge select coalesce(sum(response), 0) from responses',
  retained:
    'merge select coalesce(sum((response).removed), 0)::int, coalesce(bool_or((response).more), false) from responses',
  'queue names':
    'merge select jsonb_agg(distinct q) from responses, jsonb_array_elements(response) q',
};

/** The first form that matches counts. */
const FORMS: readonly (readonly [RegExp, Writer])[] = [
  [/^after (.+?): (.+)$/, after],
  [/^queue of (.+?) or else (.+)$/, byQueueOrElse],
  [/^queue of (.+)$/, byQueue],
  [/^job in autocommit$/, jobInAutocommit],
  [/^home or next$/, homeOrNext],
  [/^log of (.+)$/, oneLog],
  [/^rows\b(.*)$/, allRows],
  [/^merge by (\w+)\((.*)\)$/, mergedBy],
  [/^merge (select .+)$/, merged],
  [/^run (.+)$/, (_, statement) => `${statement};`],
  [/^(\w+) by job$/, batchByJob],
  [/^by hand$/, byHand],
];

/**
 * Writes the body of a routine at the shard router.
 *
 * @throws if the route has none of the known forms
 */
export function writeRoute(route: string, routine: Signature): string {
  for (const [pattern, write] of FORMS) {
    const match = pattern.exec(NAMED[route] ?? route);
    if (match !== null) return write(routine, ...match.slice(1));
  }
  throw new Error(`The routine ${routine.name} has the unknown route "${route}".`);
}

/**
 * Splits a worker's batch into one call per queue. A database that is down or a queue that moves must not stop the rest of the
 * batch, so its jobs count as locked.
 */
function batchByJob({ name }: Signature, list: string): string {
  return `declare
  v_rows leasehold_proxy.${name}[];
  v_indexes bigint[];
  v_locked leasehold_proxy.${name};
  s record;
begin
  v_locked.outcome := 'locked';
  for s in select x.*, leasehold_router.database_of(x.queue) as database from leasehold_router.split_by_queue(p_${list}, 100) x loop
    v_indexes := v_indexes || s.indexes;
    begin
      perform leasehold_router.reject_if_hanging(s.database);
      v_rows := v_rows || leasehold_one.${name}(s.database, p_owner, s.items);
    exception when sqlstate '08LH1' or sqlstate 'LH0M1' then
      v_rows := v_rows || array_fill(v_locked, array[cardinality(s.indexes)]);
    end;
  end loop;
  return query select (v_rows[i]).* from generate_subscripts(v_rows, 1) i order by v_indexes[i];
end;`;
}

/** Runs a function of `sql/router/` first. */
function after(routine: Signature, call: string, route: string): string {
  return `declare v_unused text := leasehold_router.${call};\nbegin\n${writeRoute(route, routine)}\nend;`;
}

/** Calls only one database if the caller names a queue. */
function byQueueOrElse(routine: Signature, queue: string, otherwise: string): string {
  return `if ${queue} is not null then\n${byQueue(routine, queue)}\nelse\n${writeRoute(otherwise, routine)}\nend if;`;
}

/** Calls the database of the queue that this SQL expression gives. */
function byQueue(routine: Signature, queue: string): string {
  const rows = callQueue(routine, queue);
  if (routine.isSet) return `return query select * from unnest(${rows});`;
  return routine.type === 'void' ? `perform ${rows};` : `return (${rows})[1];`;
}

/** Only callers in a transaction pass `p_raise`. */
function jobInAutocommit(routine: Signature): string {
  return `if p_raise then perform leasehold_router.reject_transaction(${JOB_QUEUE}); end if;\n${byQueue(routine, JOB_QUEUE)}`;
}

/** Calls the home shard, or the next one while it is down. Only for routines where a second "yes" does no harm. */
function homeOrNext(routine: Signature): string {
  return `declare
  v_database text;
begin
  for v_database in select d.name from leasehold_router.databases d order by d.name <> 'home', d.name loop
    begin
      perform leasehold_router.reject_if_hanging(v_database);
      return (leasehold_one.${routine.name}(${listArguments(routine, 'v_database')}))[1];
    exception when sqlstate '08LH1' then
      continue;
    end;
  end loop;
  perform leasehold_router.raise_unavailable('home');
end;`;
}

/** Reads the event log of one database, and names it. A cursor belongs to one log, so logs cannot be merged. */
function oneLog(routine: Signature, queue: string): string {
  return `return (${callQueue(routine, queue)})[1] || jsonb_build_object('covers_database', leasehold_router.database_of(${queue}));`;
}

/** Calls all databases, and returns their rows. `rest` continues the `where` clause. */
function allRows(routine: Signature, rest: string): string {
  return merged(routine, `select (response).* from responses where not is_left_out${rest}`);
}

/** Calls all databases, and merges their JSON with a function of `sql/router/`. */
function mergedBy(routine: Signature, merge: string, more: string): string {
  const values = `jsonb_object_agg(database, response)${more === '' ? '' : `, ${more}`}`;
  return merged(routine, `select leasehold_router.${merge}(${values}) from responses`);
}

/** Calls all databases. The query merges `responses (database, response, is_left_out)`. */
function merged(routine: Signature, query: string): string {
  const all = `with responses as (select * from leasehold_all.${routine.name}(${listArguments(routine)}))\n${query}`;
  if (routine.isSet) return `return query ${all};`;
  return routine.columns === null
    ? `return (${all});`
    : `return (select r::${rowType(routine)} from (${all}) r);`;
}

function byHand({ name }: Signature): string {
  const body = readSqlFile('routes.sql')
    .split(/^-- route /m)
    .find((section) => section.startsWith(`${name}\n`));
  if (body === undefined) throw new Error(`Add "-- route ${name}" to infra/router/sql/routes.sql.`);
  return body.slice(name.length + 1);
}

function callQueue(routine: Signature, queue: string): string {
  return `leasehold_queue.${routine.name}(${listArguments(routine, queue)})`;
}
