/** Implements `checkDeploy`: picks a few jobs of each place, and gives each a dry run. */
import { callSql, callValue } from '../../shared/database/call-sql.ts';
import { checkSchema } from '../../shared/database/schema.ts';
import { inParallel } from '../../shared/lib/async.ts';
import type { Sql } from '../../shared/lib/ports.ts';
import { openAppDatabase } from '../platforms/node/app-database.ts';
import { useTestHost } from '../platforms/node/test-host.ts';
import type { DeployProblem } from './deploy-problem.ts';
import { dryRun, findDefinition } from './dry-run.ts';
import type { StoredJob } from './dry-run.ts';

/** Names with an address or a word in them give each job its own place, so we take the fullest. */
const MAX_PLACES_PER_TYPE = 200;
/** A replay that would stop waits for some seconds first, so several run at once. */
const CONCURRENCY = 20;

/** A row of `leasehold.sample_places`. */
type Place = {
  readonly type: string;
  readonly app: string | null;
  readonly place: string;
  readonly count: number;
  readonly job_ids: readonly string[];
  readonly last_id: string;
};

export async function findStops(jobs: object): Promise<DeployProblem[]> {
  const { sql: database, env } = await openAppDatabase(jobs);
  const { deps, restoreHost } = useTestHost(jobs, toReadOnly(database), env);
  try {
    const { sql } = deps;
    await checkSchema(sql);
    const places = (await listPlaces(sql)).filter(({ type, app }) => {
      const known = findDefinition(deps, type);
      // A definition without a handler says that another deployment runs the type.
      const { run, runBatch } = known?.['~options'] ?? {};
      const isOwn = known ? (run ?? runBatch) : app === (deps.config.appName ?? '');
      return isOwn && !type.startsWith('leasehold.');
    });
    const found = new Map<Place, DeployProblem>();
    await inParallel(places, CONCURRENCY, async (place) => {
      for (const id of new Set(place.job_ids)) {
        const job: StoredJob | null = await callValue(sql, 'read_replay', { job_id: id });
        const stop = job && (await dryRun(deps, job, env));
        if (!stop) continue;
        found.set(place, { id, type: place.type, ...stop, count: place.count });
        break;
      }
    });
    return places.flatMap((place) => found.get(place) ?? []);
  } finally {
    restoreHost();
  }
}

/** Each statement is a transaction. Postgres evaluates this filter once, before the statement. */
function toReadOnly(sql: Sql): Sql {
  const filter = "(select set_config('transaction_read_only', 'on', true)) = 'on'";
  return {
    ...sql,
    query: (text, ...rest) =>
      sql.query(`select * from (${text} offset 0) q where ${filter}`, ...rest),
  };
}

async function listPlaces(sql: Sql): Promise<Place[]> {
  const places = new Map<string, Place>();
  for (let after: string | undefined; ;) {
    const page = await callSql<'sample_places', Place>(sql, 'sample_places', { after });
    if (page.length === 0) break;
    after = page[0]?.last_id;
    for (const row of page) {
      const key = `${row.type} ${row.place}`;
      const { count = 0, job_ids = row.job_ids } = places.get(key) ?? {};
      const ids = [...job_ids.slice(0, 2), ...row.job_ids.slice(2)];
      places.set(key, { ...row, count: count + row.count, job_ids: ids });
    }
  }
  return [...Map.groupBy(places.values(), ({ type }) => type)]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .flatMap(([, own]) => own.sort((a, b) => b.count - a.count).slice(0, MAX_PLACES_PER_TYPE));
}
