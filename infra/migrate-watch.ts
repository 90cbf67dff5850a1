/**
 * Watches a migration from other connections, because its own is busy with one long statement.
 * Neither watch can fail a migration: without a spare connection, it just runs unwatched.
 */
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';

const CHECK_MS = 250;
/** A migration that is done sooner, or waits for a younger transaction, says nothing. */
const SILENT_MS = 1000;
const CONNECT_MS = 2000;

/**
 * Makes Postgres end the transaction when this client has gone. It would otherwise keep waiting
 * for its locks, and the app would wait behind it. Postgres on Windows rejects the setting.
 */
export const CHECK_CLIENT = `do $$ begin set local client_connection_check_interval = '${CHECK_MS}ms';
  exception when others then null; end $$`;

const BLOCKERS = `
  select distinct b.pid, concat_ws(', ', b.usename, nullif(b.application_name, ''), b.state) as who
  from pg_catalog.pg_stat_activity w
  join pg_catalog.pg_stat_activity b on b.pid = any (pg_catalog.pg_blocking_pids(w.pid))
  where w.datname = current_database() and w.wait_event_type = 'Lock' and starts_with(w.query, $1)
    and coalesce(b.xact_start < now() - interval '${SILENT_MS} ms', true)`;

/**
 * Runs a statement, and logs each process for whose locks or snapshot it has to wait.
 *
 * @param sent how the statement begins on the server, which sees the app's own schema name
 */
export async function runAndNameBlockers(
  client: pg.Client,
  statement: string,
  { config, log, sent }: { config: pg.ClientConfig; log: (line: string) => void; sent: string },
): Promise<void> {
  const done = new AbortController();
  const { signal } = done;
  const watch = async (): Promise<void> => {
    await pause(SILENT_MS, undefined, { signal });
    const watcher = await connect(config, signal);
    const named = new Set<number>();
    for (;;) {
      // Behind a pooler we don't know our own process, so we look for the statement's beginning.
      const { rows } = await watcher.query<{ pid: number; who: string }>(BLOCKERS, [
        sent.slice(0, 60),
      ]);
      for (const { pid, who } of rows.filter((row) => !named.has(row.pid))) {
        named.add(pid);
        log(
          `Waiting for the transaction of process ${pid} (${who}). ` +
            `If nobody needs it, end it with: select pg_terminate_backend(${pid})`,
        );
      }
      await pause(CHECK_MS / 2, undefined, { signal });
    }
  };
  watch().catch(() => undefined);
  await client.query(statement).finally(() => done.abort());
}

/**
 * Does the work of `CHECK_CLIENT` on a server that has rejected it, until `done` aborts.
 *
 * Every server notices at once that an idle client has gone. So one idle session holds a lock, and
 * a second waits for that lock, and then ends the migration's transaction if it is still open.
 */
export async function endWithClient(
  client: pg.Client,
  config: pg.ClientConfig,
  done: AbortSignal,
): Promise<void> {
  const { rows } = await client.query<{ id: string }>(
    `select virtualtransaction as id from pg_locks
     where pid = pg_backend_pid() and current_setting('client_connection_check_interval', true)
       is distinct from '${CHECK_MS}ms' limit 1`,
  );
  if (rows[0] === undefined) return;
  const id = pg.escapeLiteral(rows[0].id);
  const lock = `begin; set local statement_timeout = 0; set local lock_timeout = 0;
    set local idle_in_transaction_session_timeout = 0; set local search_path = pg_catalog, pg_temp;
    select pg_advisory_xact_lock(hashtextextended('leasehold.client ' || ${id}, 0));`;
  const arm = async (): Promise<void> => {
    const [idle, waiting] = await Promise.all([connect(config, done), connect(config, done)]);
    await idle.query(lock);
    const end = `select pg_terminate_backend(pid) from pg_locks
      where locktype = 'virtualxid' and virtualxid = ${id} and granted; commit`;
    waiting.query(`${lock} ${end}`).catch(() => undefined);
  };
  // A pooler with no free connection would let us wait for ever.
  await Promise.race([arm(), pause(CONNECT_MS, undefined, { signal: done })]).catch(
    () => undefined,
  );
}

async function connect(config: pg.ClientConfig, until: AbortSignal): Promise<pg.Client> {
  const client = new pg.Client(config).on('error', () => undefined);
  until.addEventListener('abort', () => void client.end());
  await client.connect();
  return client;
}
