/**
 * How TypeScript talks to the database. All rules live in SQL functions, the routines in `migrations/routines/`. A call goes
 * through three layers:
 *
 * 1. `callSql`, here, builds the statement. It takes the names and types of the arguments from `routines.ts`, which is generated
 *    from the catalogue. Arguments and columns keep their SQL names.
 * 2. The `Sql` port (`driver.ts`) adds time-outs and retries. Each statement is a transaction of its own. After a lost response
 *    the port sends it again, so every routine must be idempotent.
 * 3. A driver sends it once: `neon.ts` over HTTP, or `pg` over a connection (`functions/platforms/node/pg.ts`).
 *
 * On the way back, `errors.ts` decides whether a retry may help, and turns a failure into a `LeaseholdError` without secrets.
 * `schema.ts` checks that the database fits this code. Calls inside the app's transaction go another way: see `transaction.ts`.
 */
import { LeaseholdError } from '../lib/errors.ts';
import type { Sql, SqlOptions, SqlValue } from '../lib/ports.ts';
import { PARAMETERS } from './routines.ts';
import type { Routines } from './routines.ts';

/** Repeats of a claim after a broken job was quarantined. */
const MAX_CLAIM_RECOVERIES = 3;

/** How many connections in an open transaction one call skips. It ends the search if each new connection begins one. */
export const MAX_DISCARDS = 32;
export const LEFT_OPEN =
  'A connection from your pool was in an open transaction, which was rolled back. Commit or roll back before you release a client.';

export type RoutineName = keyof Routines;
/** The arguments of a routine by their SQL names, without `p_`. */
export type Args<Name extends RoutineName> = Readonly<Routines[Name]['args']>;
/** The columns of a routine. The catalogue does not say which of them can be null. */
export type Columns<Name extends RoutineName> = {
  readonly [Column in keyof Routines[Name]['row']]: Routines[Name]['row'][Column] | null;
};

/** The parameters of the routines that were called so far. */
const PARSED: Partial<Record<RoutineName, readonly RegExpExecArray[]>> = {};

/**
 * Calls a routine with named arguments, in a transaction of its own, and returns its rows. An argument that is
 * `undefined` gets the routine's default. A routine that returns a plain value has one column, with the routine's name.
 *
 * A caller that knows more about the rows says so in its return type. The compiler checks that type against the catalogue.
 *
 * @throws {LeaseholdError} as `Sql` does
 * @example const [row] = await callSql(sql, 'release', { job_id, owner, fencing_token });
 */
export function callSql<
  Name extends RoutineName,
  Row extends Partial<Columns<Name>> = Columns<Name>,
>(sql: Sql, name: Name, args: Args<Name>, options?: SqlOptions): Promise<Row[]> {
  const named: string[] = [];
  const values: SqlValue[] = [];
  const parameters = (PARSED[name] ??= [...PARAMETERS[name].matchAll(/(\w+)(\*?)/g)]);
  // Only names from the catalogue get into the text. Their order is fixed, so a driver can prepare the statement.
  for (const [, parameter = '', isJson = ''] of parameters) {
    const value = (args as Readonly<Record<string, unknown>>)[parameter];
    if (value === undefined) continue;
    values.push(isJson ? JSON.stringify(value) : (value as SqlValue));
    named.push(`p_${parameter} => $${values.length}${isJson && '::jsonb'}`);
  }
  const text = `select * from leasehold.${name}(${named.join(', ')})`;
  return sql.query(text, values, options) as Promise<Row[]>;
}

/** `callSql` for a routine that always returns one row. */
export async function callRow<
  Name extends RoutineName,
  Row extends Partial<Columns<Name>> = Columns<Name>,
>(sql: Sql, name: Name, args: Args<Name>, options?: SqlOptions): Promise<Row> {
  const [row] = await callSql<Name, Row>(sql, name, args, options);
  if (row === undefined) throw new LeaseholdError('internal_error', `${name} returned no row.`);
  return row;
}

type Value<Name extends RoutineName> = Columns<Name>[keyof Columns<Name>];

/**
 * `callSql` for a routine that returns a plain value, such as a JSON document.
 *
 * @example const found: Queue | null = await callValue(sql, 'queue_document', { queue });
 */
export async function callValue<Name extends RoutineName, Result extends Value<Name> = Value<Name>>(
  sql: Sql,
  name: Name,
  args: Args<Name>,
  options?: SqlOptions,
): Promise<Result> {
  return Object.values(await callRow(sql, name, args, options))[0] as Result;
}

/** Returns the port for the holder of a lease: see `isUnderLease`. */
export function underLease(sql: Sql): Sql {
  return {
    query: (text, values, options) => sql.query(text, values, { ...options, isUnderLease: true }),
  };
}

/** SQLSTATE classes that the data of a single row can cause. `leasehold.quarantine_broken` finds that row. */
const CAUSED_BY_A_ROW = /^(?:22|23|54|P0|XX)/;

/**
 * Runs a statement that claims jobs. If the data of one job makes it fail, this function quarantines that job and repeats
 * the claim. Otherwise one broken job would stop the whole queue. A claim that works costs nothing extra.
 *
 * @throws {LeaseholdError} the error of the claim, when its repeats fail too
 * @example const jobs = await queryClaim(sql, queue, () => callSql(sql, 'claim', { queue, owner, claim_id }));
 */
export async function queryClaim<Rows>(
  sql: Sql,
  queue: string,
  claim: () => Promise<Rows>,
  options?: SqlOptions,
): Promise<Rows> {
  for (let recoveries = 0; ; recoveries += 1) {
    try {
      return await claim();
    } catch (error) {
      if (recoveries >= MAX_CLAIM_RECOVERIES || !isCausedByARow(error)) throw error;
      // If this finds nothing, another claim may have met the same job, and quarantined it first.
      await callSql(sql, 'quarantine_broken', { queue }, options);
    }
  }
}

function isCausedByARow(error: unknown): boolean {
  return error instanceof LeaseholdError && CAUSED_BY_A_ROW.test(error.sqlState ?? '');
}
