/** Development versions before the first release had other tables. No migration leads from them to the current ones. */
export const PRE_RELEASE_SCHEMA = {
  /** Returns a row for such a database: only there, `attempts` is a partitioned table. Every role may run it. */
  query: `select c.relname from pg_class c join pg_namespace n on n.oid = c.relnamespace
    where n.nspname = 'leasehold' and c.relname = 'attempts' and c.relkind = 'p'`,
  problem: 'the schema "leasehold" is from before the first release, and cannot be upgraded',
  remedy:
    'Finish or export the jobs that you need with the old code. Then run "drop schema leasehold cascade;" and "npx leasehold migrate". This deletes all jobs, queues, schedules and events.',
} as const;

/** The migrator found such a database. */
export class PreReleaseSchemaError extends Error {
  constructor(remedy: string = PRE_RELEASE_SCHEMA.remedy) {
    super(`Nothing was changed: ${PRE_RELEASE_SCHEMA.problem}. ${remedy}`);
  }
}
