/** `leasehold/migrate`: creates and updates the schema from your own code. It reads the package's SQL files, so don't bundle it. */
export { migrate, migrationSql } from '../../migrate.ts';
export type { MigrateOptions, MigrateResult } from '../../migrate.ts';
export type { MigrationSqlOptions } from '../../../functions/platforms/node/migrations/sql.ts';
