/**
 * The option `schema`. All of our SQL is written for the schema `leasehold`, and `inSchema` puts the app's name into the text just
 * before it is sent (docs/internals/deployments.md). Values travel as parameters, and the app's own SQL never comes here.
 */
import { LeaseholdError } from '../lib/errors.ts';
import type { Sql } from '../lib/ports.ts';
import { settingError } from '../lib/settings.ts';

/**
 * Objects, and the names of advisory locks, so that each app has its own. The built-in job types and their prefix look the same,
 * but stay. So do the settings that describe a whole transaction.
 */
const QUALIFIER =
  /\bleasehold(?=\.(?!(?:alert|question|test|role|transaction|subtransactions)\b|%?'(?! \|\|)))/g;
/** By itself, the word is also the name of an actor. So it counts only where a schema is expected. */
const NAME =
  /\bleasehold\b(?:(?='::regnamespace)|(?<=(?:schema "?|regnamespace\('|(?:nspname|schemaname|schema) = ')leasehold))/g;
const COMMAND = /npx leasehold (?:migrate|adopt|rename-app|doctor|supabase)(?! --schema)/g;

/** Returns SQL or advice of ours for an app's schema, whose name has passed `checkSchemaName`. */
export function inSchema(text: string, schema = 'leasehold'): string {
  if (schema === 'leasehold') return text;
  return text
    .replaceAll(QUALIFIER, schema)
    .replaceAll(NAME, schema)
    .replaceAll(COMMAND, `$& --schema ${schema}`);
}

/** Returns the database as the app with this schema sees it. */
export function withSchema(sql: Sql, schema: string | undefined): Sql {
  if (schema === undefined) return sql;
  return {
    ...sql,
    schema,
    query: (text, values, options) =>
      sql.query<never>(inSchema(text, schema), values, options).catch((error: unknown) => {
        // Only these two have a remedy that depends on the schema. Other messages may quote the app's values.
        if (!(error instanceof LeaseholdError)) throw error;
        if (error.code !== 'schema_mismatch' && error.sqlState !== '42501') throw error;
        throw new LeaseholdError(error.code, inSchema(error.message, schema), error);
      }),
  };
}

/** The schemas of Postgres, ours on Citus, and the words that SQL or PL/pgSQL would not read as a schema's name without quotes. */
const RESERVED =
  /^(?:pg_.*|public|leasehold_citus|information_schema|alias|all|analy[sz]e|and|any|array|asc?|a?symmetric|authorization|begin|between|bigint|binary|bit|boolean|both|by|cas[et]|n?char|character|check|coalesce|collat(?:e|ion)|column|concurrently|constant|constraint|create|cross|current_(?:catalog|date|role|schema|time|timestamp|user)|cursor|dec|decimal|declare|default|deferrable|desc|distinct|do|else|end|except|execute|exists|extract|false|fetch|float|for|foreach|foreign|freeze|from|full|grant|greatest|group|grouping|having|i[fns]|i?like|initially|inner|inout|integer|intersect|interval|into?|isnull|join|json(?:_.*)?|lateral|leading|least|left|limit|loop|merge_action|national|natural|new|next|none|normalize|not?|notnull|null|nullif|numeric|offset|old|o[nr]|only|order|out|outer|overlaps|overlay|placing|position|precision|primary|query|real|references|returning|reverse|right|row|scroll|select|setof|similar|smallint|some|strict|substring|table|tablesample|then|(?:local)?time(?:stamp)?|to|trailing|treat|trim|true|union|unique|(?:session_|system_)?user|using|values|varchar|variadic|verbose|when|where|while|window|with|xml[a-z]+)$/;

/**
 * The name becomes part of SQL. Single letters are the variables of our routines, and the length leaves room for a suffix.
 *
 * @throws {LeaseholdError} `config_invalid`
 */
export function checkSchemaName(schema: unknown = 'leasehold'): void {
  if (typeof schema !== 'string' || !/^[a-z][a-z\d_]{1,49}$/.test(schema))
    throw settingError(
      'schema',
      'must be 2 to 50 characters (a-z, 0-9 and _), and begin with a letter',
    );
  if (RESERVED.test(schema))
    throw settingError('schema', `is reserved in Postgres. Use a name such as "jobs_${schema}"`);
}
