import { argumentsOf, rowType } from './layers.ts';
import type { Signature } from './signatures.ts';
import { readSqlFile } from './sql-files.ts';

/** Writes the body of a routine at the front, in PL/pgSQL. */
export type Route = (routine: Signature) => string;

/** Calls the database of the queue that this SQL expression gives. */
export function byQueue(queue: string): Route {
  return (routine) => {
    const rows = callQueue(routine, queue);
    if (routine.isSet) return `return query select * from unnest(${rows});`;
    return routine.type === 'void' ? `perform ${rows};` : `return (${rows})[1];`;
  };
}

/** Calls all databases. The query merges `answers (database, answer, is_left_out)`. */
export function merged(query: string): Route {
  return (routine) => {
    const all = `with answers as (select * from leasehold_all.${routine.name}(${argumentsOf(routine)}))\n${query}`;
    if (routine.isSet) return `return query ${all};`;
    return routine.columns === null
      ? `return (${all});`
      : `return (select r::${rowType(routine)} from (${all}) r);`;
  };
}

/** Calls all databases, and returns their rows. `rest` continues the `where` clause. */
export function allRows(rest = ''): Route {
  return merged(`select (answer).* from answers where not is_left_out ${rest}`);
}

/** Calls all databases, and merges their JSON with a function of `sql/front/`. */
export function mergedBy(merge: string, ...more: string[]): Route {
  const given = ['jsonb_object_agg(database, answer)', ...more].join(', ');
  return merged(`select leasehold_front.${merge}(${given}) from answers`);
}

/** Calls only one database if the caller names a queue. */
export function byQueueOr(queue: string, otherwise: Route): Route {
  return (routine) =>
    `if ${queue} is not null then\n${byQueue(queue)(routine)}\nelse\n${otherwise(routine)}\nend if;`;
}

/** Reads the event log of one database, and names it. A cursor is a place in one log, so logs cannot be merged. */
export function oneLog(queue: string): Route {
  return (routine) =>
    `return (${callQueue(routine, queue)})[1] || jsonb_build_object('covers_database', leasehold_front.database_of(${queue}));`;
}

/** Runs a function of `sql/front/` first. */
export function after(call: string, route: Route): Route {
  return (routine) =>
    `declare v_unused text := leasehold_front.${call};\nbegin\n${route(routine)}\nend;`;
}

/** The body is in `sql/routes/<name>.sql`. */
export const byHand: Route = ({ name }) => readSqlFile(`routes/${name}.sql`);

function callQueue(routine: Signature, queue: string): string {
  return `leasehold_queue.${routine.name}(${argumentsOf(routine, queue)})`;
}
