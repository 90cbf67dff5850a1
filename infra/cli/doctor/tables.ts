/** Checks table health: query plans, vacuum, retention and disk usage. */
import { durationText } from '../terminal.ts';
import { getSqlState } from './database.ts';
import type { Query } from './database.ts';
import { fail, ok, skipped, warn } from './finding.ts';
import type { Finding } from './finding.ts';

interface PlanNode {
  readonly 'Node Type': string;
  readonly 'Index Name'?: string;
  readonly Plans?: readonly PlanNode[];
}

const CHECK = 'database.plans';
const FORBIDDEN = '42501';
const NO_PARAMETER = '42P02';
/**
 * With fewer rows than this, `job_state` counts as small. We use this number because autovacuum analyzes the table after this
 * many changes, and Postgres then replans its queries for the larger table.
 */
const SMALL_TABLE_ROWS = 5000;

/** Sample queries, each with the index it should use. Without that index, the query is slow on long queues. */
const SAMPLES: readonly (readonly [what: string, index: string, statement: string])[] = [
  [
    'a sample claim query',
    'job_state_claim',
    `select s.run_at from leasehold.job_state s
     where s.queue = $1 and s.lane = 2 and s.run_at <= now() order by s.run_at limit 2`,
  ],
  [
    'the query for the first job with an ordering key',
    'job_state_ordering_key',
    `select s.job_id from leasehold.job_state s
     where s.queue = $1 and s.ordering_key = 'k' and s.lane = 9 order by s.key_seq limit 1`,
  ],
];

/** Planner settings that `leasehold.claim` must have. Without them, a claim may scan entire tables. */
const PINNED = ['plan_cache_mode', 'enable_seqscan', 'enable_bitmapscan'];

/**
 * Runs EXPLAIN on sample queries, using the same planner settings as `leasehold.claim`. We use samples because we couldn't see
 * the function's real plans without claiming a job.
 */
export async function checkPlans(query: Query): Promise<Finding> {
  const rows = await query<{ name: string; value: string }>(
    `select name, value from pg_proc, pg_options_to_table(proconfig) o (name, value)
     where pronamespace = 'leasehold'::regnamespace and proname = 'claim' and name <> 'search_path'`,
  );
  const settings = Object.fromEntries(rows.map(({ name, value }) => [name, value]));
  const lost = PINNED.filter((name) => !(name in settings));
  if (lost.length > 0) {
    return fail(
      CHECK,
      `the function leasehold.claim is missing the settings ${lost.join(', ')}`,
      'Run: npx leasehold migrate',
    );
  }
  try {
    // On a small table, sorting really is the cheapest plan, so disable sorts and only check that the index is usable.
    const small = await query(
      `select from pg_class where oid = 'leasehold.job_state'::regclass and reltuples < $1`,
      [SMALL_TABLE_ROWS],
    );
    if (small.length > 0) settings['enable_sort'] = 'off';
    const wrong: string[] = [];
    for (const sample of SAMPLES) wrong.push(...(await findPlanFaults(query, sample, settings)));
    if (wrong.length === 0)
      return ok(CHECK, 'sample queries can use the indexes for claims and ordering keys');
    return fail(
      CHECK,
      wrong.join('; '),
      'Check database.indexes first. Then run: analyze leasehold.job_state;',
    );
  } catch (error) {
    if (getSqlState(error) === NO_PARAMETER) {
      return skipped(
        CHECK,
        'Postgres 15 cannot explain a statement without parameter values',
        'To check plans, upgrade to Postgres 16 or later.',
      );
    }
    if (getSqlState(error) !== FORBIDDEN) throw error;
    return skipped(
      CHECK,
      'this user has no access to the tables',
      'To check plans, connect as the owner of the schema.',
    );
  }
}

async function findPlanFaults(
  query: Query,
  [what, index, statement]: (typeof SAMPLES)[number],
  settings: Readonly<Record<string, string>>,
): Promise<readonly string[]> {
  const [row] = await query<{ 'QUERY PLAN': readonly { readonly Plan: PlanNode }[] }>(
    `explain (format json, generic_plan) ${statement}`,
    [],
    settings,
  );
  const all = nodes(row?.['QUERY PLAN'][0]?.Plan);
  const scans = all.filter((node) => node['Node Type'].includes('Scan'));
  const others = scans.filter((node) => node['Index Name'] !== index);
  if (scans.length > 0 && others.length === 0 && !all.some((node) => node['Node Type'] === 'Sort'))
    return [];
  return [
    `${what} does not use the index ${index}: ${all.map((node) => node['Node Type']).join(' over ')}`,
  ];
}

function nodes(plan: PlanNode | undefined): readonly PlanNode[] {
  return plan === undefined ? [] : [plan, ...(plan.Plans ?? []).flatMap((inner) => nodes(inner))];
}

/** Warning thresholds for the vacuum checks. */
const BOUNDS = { deadRows: 100_000, snapshotSeconds: 10 * 60 };
/** Warn at this transaction id age. At about 2 billion, Postgres stops accepting writes to prevent wraparound. */
const OLD_TRANSACTION_IDS = 1_000_000_000;

/** Checks that vacuum is removing dead rows, and looks for anything that is blocking it. */
export async function checkVacuum(query: Query, bounds = BOUNDS): Promise<Finding[]> {
  return [
    await deadRows(query, bounds.deadRows),
    await autovacuum(query),
    await oldSnapshots(query, bounds.snapshotSeconds),
    await oldIds(query),
  ];
}

async function deadRows(query: Query, many: number): Promise<Finding> {
  const check = 'database.dead_rows';
  const rows = await query<{ name: string; dead: string; live: string; seconds: number | null }>(
    `select relname::text as name, n_dead_tup::text as dead, n_live_tup::text as live,
       extract(epoch from now() - greatest(last_vacuum, last_autovacuum))::int as seconds
     from pg_stat_user_tables where schemaname = 'leasehold' and n_dead_tup > $1
     order by n_dead_tup desc limit 5`,
    [many],
  );
  if (rows.length === 0) return ok(check, `no table has more than ${many} dead rows`);
  const texts = rows.map(({ name, dead, live, seconds }) => {
    const last =
      seconds === null ? 'never vacuumed' : `vacuumed ${durationText(seconds * 1000)} ago`;
    return `${name} has ${dead} dead rows and ${live} live rows, ${last}`;
  });
  const all = rows.map(({ name }) => `vacuum leasehold.${name};`).join(' ');
  return warn(
    check,
    texts.join('; '),
    `Check database.old_snapshots first, because vacuum cannot remove rows that an old snapshot needs. Then run: ${all}`,
  );
}

async function autovacuum(query: Query): Promise<Finding> {
  const check = 'database.autovacuum';
  const [server] = await query<{ on: boolean }>(
    `select current_setting('autovacuum')::bool and current_setting('track_counts')::bool as on`,
  );
  if (server?.on !== true) {
    return warn(
      check,
      'autovacuum is off for the whole server',
      'alter system set autovacuum = on; select pg_reload_conf();',
    );
  }
  const off = await query<{ name: string }>(
    `select c.relname::text as name
     from pg_class c cross join lateral pg_options_to_table(c.reloptions) o
     where c.relnamespace = 'leasehold'::regnamespace and o.option_name = 'autovacuum_enabled' and not o.option_value::bool
     order by 1`,
  );
  if (off.length === 0) return ok(check, 'autovacuum is on');
  const again = off.map(({ name }) => `alter table leasehold.${name} reset (autovacuum_enabled);`);
  return warn(
    check,
    `autovacuum is off for ${off.map(({ name }) => name).join(', ')}`,
    again.join(' '),
  );
}

interface Holder {
  readonly kind: 'session' | 'prepared' | 'slot';
  readonly name: string;
  readonly who: string | null;
  readonly seconds: number | null;
}

/** Finds old snapshots, which keep vacuum from removing dead rows. They bloat the tables, although claims stay fast. */
async function oldSnapshots(query: Query, snapshotSeconds: number): Promise<Finding> {
  const check = 'database.old_snapshots';
  const rows = await query<Holder & Record<string, unknown>>(
    `select 'session' as kind, pid::text as name, concat_ws(', ', usename, nullif(application_name, ''), state) as who,
       extract(epoch from clock_timestamp() - coalesce(xact_start, backend_start))::int as seconds
     from pg_stat_activity
     where pid <> pg_backend_pid() and datname = current_database()
       and (backend_xmin is not null or backend_xid is not null)
       and coalesce(xact_start, backend_start) < clock_timestamp() - make_interval(secs => $1)
     union all
     select 'prepared', gid, owner::text, extract(epoch from clock_timestamp() - prepared)::int
     from pg_prepared_xacts
     where database = current_database() and prepared < clock_timestamp() - make_interval(secs => $1)
     union all
     select 'slot', slot_name::text, slot_type, null
     from pg_replication_slots where not active and (xmin is not null or catalog_xmin is not null)
     order by 4 desc nulls last limit 10`,
    [snapshotSeconds],
  );
  if (rows.length === 0)
    return ok(check, `no snapshot is older than ${durationText(snapshotSeconds * 1000)}`);
  return warn(check, rows.map(holderText).join('; '), rows.map(holderRemedy).join(' '));
}

function holderText({ kind, name, who, seconds }: Holder): string {
  const age = seconds === null ? '' : `, open for ${durationText(seconds * 1000)}`;
  return `${{ session: 'session', prepared: 'prepared transaction', slot: 'unused replication slot' }[kind]} ${name} (${who ?? 'unknown'})${age}`;
}

function holderRemedy({ kind, name }: Holder): string {
  const quoted = `'${name.replaceAll("'", "''")}'`;
  return {
    session: `If nobody needs this session, end it: select pg_terminate_backend(${name});`,
    prepared: `rollback prepared ${quoted};`,
    slot: `select pg_drop_replication_slot(${quoted});`,
  }[kind];
}

async function oldIds(query: Query): Promise<Finding> {
  const check = 'database.transaction_ids';
  const [row] = await query<{ age: number }>(
    `select age(datfrozenxid)::int as age from pg_database where datname = current_database()`,
  );
  const age = row?.age ?? 0;
  const found = `${Math.round(age / 1_000_000)} million transactions since the last freeze`;
  if (age < OLD_TRANSACTION_IDS) return ok(check, found);
  return warn(check, found, 'Check database.old_snapshots first. Then run: vacuum (freeze);');
}

/** Warn if expired data has waited longer than this, which is twice the maximum interval between retention sweeps. */
const LATE_MS = 2 * 24 * 60 * 60 * 1000;
const SHOWN_TABLES = 3;

/** Checks how long expired data has been waiting to be deleted. */
export async function checkRetention(query: Query): Promise<Finding> {
  const check = 'database.retention';
  const backlog = await query<{ kind: string; ms: number }>(
    `select kind, date_part('epoch', now() - since) * 1000 as ms
     from leasehold.retention_backlog() order by since`,
  );
  if (backlog.length === 0) return ok(check, 'no expired data is waiting to be deleted');
  const ages = backlog.map(({ kind, ms }) => `${kind} for ${durationText(ms)}`);
  const found = `expired data is waiting to be deleted: ${ages.join(', ')}`;
  if (backlog.every(({ ms }) => ms <= LATE_MS)) return ok(check, found);
  return warn(
    check,
    found,
    'Check that ticks are running, and search the logs for maintenance_failed with part "retain". Then check database.quarantine. If you have just shortened a retention period, wait for the next tick.',
  );
}

/** Reports the disk space used by tables and indexes. Never warns, because only the user knows how much is too much. */
export async function checkSpace(query: Query): Promise<Finding> {
  const tables = await query<{ name: string; size: string; total: string; database: string }>(
    `select relname::text as name, pg_size_pretty(bytes) as size, pg_size_pretty(sum(bytes) over ()) as total,
       (select pg_size_pretty(pg_database_size(current_database()))) as database
     from pg_class cross join lateral pg_total_relation_size(oid) bytes
     where relnamespace = 'leasehold'::regnamespace and relkind = 'r'
     order by bytes desc, relname limit $1`,
    [SHOWN_TABLES],
  );
  const largest = tables.map(({ name, size }) => `${name} ${size}`).join(', ');
  const { total, database } = tables[0] ?? {};
  const found = `Leasehold uses ${total} of the database's ${database}; largest: ${largest}`;
  return ok('database.space', found);
}
