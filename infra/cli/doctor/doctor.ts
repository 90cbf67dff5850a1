/** `leasehold doctor`: checks the settings here, then the service (service.ts) and its database (schema.ts, tables.ts). */
import { DatabaseFailure, getRemedy } from '../../../shared/database/errors.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { checkRouterDatabases } from '../../router/status.ts';
import { IS_ROUTER } from '../../migration-sql.ts';
import type { Cli } from '../cli.ts';
import { readSettings } from '../connection.ts';
import type { Connection, Settings } from '../connection.ts';
import { CliError } from '../errors.ts';
import { findDatabaseUrl, openDatabase } from './database.ts';
import type { DoctorDatabase } from './database.ts';
import { fail, ok, skipped, warn } from './finding.ts';
import type { Finding } from './finding.ts';
import { checkReplication, checkRestore, checkRoles, checkSchema } from './schema.ts';
import { checkDatabaseClock, checkHealth, checkService, checkWork } from './service.ts';
import { checkPlans, checkRetention, checkSpace, checkVacuum } from './tables.ts';

/**
 * Runs all checks for which it has the settings. If a check itself fails, that is a finding too, so that the other checks still
 * run.
 *
 * @param envFile file with the variables of the deployment
 */
export async function runChecks(
  cli: Cli,
  envFile: string | undefined,
): Promise<readonly Finding[]> {
  const { terminal } = cli;
  const settings = readSettings(terminal, envFile);
  const connection = connectionOrReason(cli);
  const isLocal = typeof connection !== 'string' && connection.isLocal;
  const service =
    typeof connection === 'string'
      ? [skipped('service', 'the service or the token is not set', connection)]
      : await guarded('service', () => checkService(connection, terminal.now));
  const database = await databaseFindings(
    findDatabaseUrl(settings, isLocal),
    settings,
    terminal.now,
  );
  // The service and the database both know the last tick. Report it only once.
  const hasTick = service.some(({ check }) => check === 'service.tick');
  // Both know the problems too. The database sees all queues, whatever the token allows.
  const hasHealth = database.some(({ check }) => check === 'database.health');
  return [
    ...checkConfig(settings),
    ...service.filter(({ check }) => !hasHealth || check !== 'service.health'),
    ...database.filter(({ check }) => !hasTick || check !== 'database.tick'),
  ];
}

async function databaseFindings(
  url: string | undefined,
  settings: Settings,
  now: () => number,
): Promise<readonly Finding[]> {
  const check = 'database.reachable';
  if (url === undefined) {
    return [
      skipped(
        'database',
        'DATABASE_URL is not set',
        'To check the database, set DATABASE_URL or use --env-file.',
      ),
    ];
  }
  if (!/^postgres(?:ql)?:\/\//.test(url)) {
    return [fail(check, 'DATABASE_URL is no URL of a Postgres', 'Start it with postgres://.')];
  }
  let database: DoctorDatabase;
  try {
    database = await openDatabase(url);
  } catch (error) {
    const remedy = error instanceof DatabaseFailure ? getRemedy(error) : undefined;
    const todo = 'Check the host and port in DATABASE_URL, and that this machine can reach them.';
    return [fail(check, errorMessage(error), remedy ?? todo)];
  }
  try {
    if ((await database.query(IS_ROUTER).catch(() => [])).length > 0) {
      const router = await guarded('database.router', () => checkRouterDatabases(database));
      return [
        ok(check, database.description),
        ...router,
        ...(await guarded('database.health', () => checkHealth(database))),
      ];
    }
    const schema = await guarded('database.schema', () => checkSchema(database));
    const first = [
      ok(check, database.description),
      ...(await guarded('database.clock', () => checkDatabaseClock(database, now))),
    ];
    // The other checks need a valid schema.
    if (!schema.some(({ check: name, status }) => name === 'database.schema' && status === 'ok')) {
      return [...first, ...schema];
    }
    return [
      ...first,
      ...schema,
      ...(await guarded('database.environment', () => checkEnvironment(database, settings))),
      ...(await guarded('database.replication', () => checkReplication(database))),
      ...(await guarded('database.restore', () => checkRestore(database))),
      ...(await guarded('database.roles', () => checkRoles(database))),
      ...(await guarded('database.plans', () => checkPlans(database))),
      ...(await guarded('database.vacuum', () => checkVacuum(database))),
      ...(await guarded('database.retention', () => checkRetention(database))),
      ...(await guarded('database.space', () => checkSpace(database))),
      ...(await guarded('database.health', () => checkHealth(database))),
      ...(await guarded('database.work', () => checkWork(database))),
    ];
  } finally {
    await database.close();
  }
}

async function guarded(
  check: string,
  run: () => Promise<readonly Finding[]>,
): Promise<readonly Finding[]> {
  try {
    return await run();
  } catch (error) {
    return [
      fail(
        check,
        `the check failed: ${errorMessage(error)}`,
        'Solve the problem that the message names, and run the doctor again.',
      ),
    ];
  }
}

function connectionOrReason(cli: Cli): Connection | string {
  try {
    return cli.connection();
  } catch (error) {
    if (error instanceof CliError) return error.message;
    throw error;
  }
}

function errorMessage(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

const CONFIG_CHECK = 'config';

/** Checks the variables that Leasehold itself reads. The app checks the options in its code when it starts. */
function checkConfig(settings: Settings): readonly Finding[] {
  // Without the secret, these are not the variables of a deployment.
  if (!settings['LEASEHOLD_AUTH_SECRET']) {
    return [
      skipped(
        CONFIG_CHECK,
        'the variables of the deployment are not set here',
        'To check them, pass a file: leasehold doctor --env-file .dev.vars',
      ),
    ];
  }
  try {
    parseConfig(settings);
    return [ok(CONFIG_CHECK, 'the variables of Leasehold are valid')];
  } catch (error) {
    if (!(error instanceof LeaseholdError)) throw error;
    return error.problems.map(({ path, message }) =>
      fail(CONFIG_CHECK, `${path} ${message}`, `Set ${path}.`),
    );
  }
}

const ENVIRONMENT_CHECK = 'database.environment';

/** Checks to which environment the database belongs, and whether an app of another one uses it. */
export async function checkEnvironment(
  { query }: DoctorDatabase,
  settings: Settings,
): Promise<readonly Finding[]> {
  const canRead = await query(
    `select where has_table_privilege('leasehold.installation', 'select')`,
  );
  if (canRead.length === 0)
    return [skipped(ENVIRONMENT_CHECK, 'only the owner of the tables can read it')];
  const [row] = await query<{ name: string | null; rejected: string | null; is_used: boolean }>(
    `select environment as name, used_on = leasehold.database_instance() as is_used,
       case when rejected_at > now() - interval '2 hours' then rejected end as rejected
     from leasehold.installation`,
  );
  if (!row?.name) {
    return [
      ok(ENVIRONMENT_CHECK, 'it belongs to no environment yet, so its copies are not noticed'),
    ];
  }
  // NODE_ENV is left out, because it describes the shell of the doctor and not the app.
  const stated =
    settings['LEASEHOLD_ENVIRONMENT'] || settings['VERCEL_TARGET_ENV'] || settings['VERCEL_ENV'];
  const other = stated && stated !== row.name ? stated : row.rejected;
  if (other === null) return [ok(ENVIRONMENT_CHECK, `it belongs to "${row.name}"`)];
  const found = `it belongs to "${row.name}", so the app "${other}" runs no jobs and publishes no events here`;
  const correct = 'DATABASE_URL or LEASEHOLD_ENVIRONMENT of that app.';
  if (row.is_used && other !== stated)
    return [warn(ENVIRONMENT_CHECK, found, `Correct ${correct}`)];
  const adopt = `If this is a copy, run: npx leasehold adopt ${other} --discard (or --keep).`;
  return [fail(ENVIRONMENT_CHECK, found, `${adopt} Otherwise correct ${correct}`)];
}
