/** Runs the statements of commands that only the owner of the tables may use. */
import { inSchema } from '../../shared/database/in-schema.ts';
import type { Cli } from './cli.ts';
import { errorCode, rejected } from './errors.ts';
import { getDatabaseUrl } from './settings.ts';

const MIGRATE = 'This database has no Leasehold tables, or old ones. Run: npx leasehold migrate';
/** Advice to show for database errors, keyed by SQLSTATE. */
export const REMEDIES: Readonly<Record<string, string>> = {
  '3F000': MIGRATE,
  '42883': MIGRATE,
  '42501': 'Only the table owner may do this. Connect as the user that runs the migrations.',
};

/**
 * Returns a function that runs one statement, and returns its first row.
 *
 * @param failure the error code for a statement that the database refuses
 * @throws {CliError} if no variable names a database
 */
export function connectAsOwner(
  cli: Cli,
  command: string,
  schema: string | undefined,
  failure: string,
) {
  const url = getDatabaseUrl(cli, command);
  return async <Row extends object>(text: string, values: string[]): Promise<Row | undefined> => {
    const { withClient } = await import('./with-client.ts');
    const { rows } = await withClient(url, (client) =>
      client.query<Row>(inSchema(text, schema), values),
    ).catch((error: unknown) => {
      const code = errorCode(error) ?? '';
      const remedy = code === 'LH001' ? (error as Error).message : REMEDIES[code];
      throw remedy === undefined ? error : rejected(failure, inSchema(remedy, schema));
    });
    return rows[0];
  };
}
