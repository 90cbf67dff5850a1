import { readFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import type pg from 'pg';

/**
 * Gives a function that reads how many µs of processor time the backend of this connection has used. Time in which the
 * backend waits for a processor does not count, so the figure is also useful on a busy machine.
 *
 * @throws if the backend is not a visible process on this Linux machine
 */
export async function openBackendTime(client: pg.Client | pg.Pool): Promise<() => Promise<number>> {
  const { rows } = await client.query<{ pid: number; name: string }>(
    'select pg_backend_pid() as pid, current_database() as name',
  );
  const { pid = 0, name = '' } = rows[0] ?? {};
  const usedMicros = (): Promise<number> => readUsedMicros(pid);
  try {
    // If Postgres runs somewhere else, another process of this machine can have the same id.
    if (readProcess(pid, 'cmdline').includes(name) && (await usedMicros()) > 0) return usedMicros;
  } catch {
    // The message below also explains a missing file.
  }
  throw new Error(
    `Cannot read the processor time of Postgres from /proc/${pid}/schedstat. This benchmark needs Linux, with Postgres on the same machine and in the same container. Run it on Linux without DATABASE_URL.`,
  );
}

/**
 * Gives a function that reads how many µs the other backends of this database have used since its
 * last call. A backend that has ended in between doesn't count, so keep the connections open.
 *
 * @throws as `openBackendTime` does
 */
export async function openDatabaseTime(client: pg.Client): Promise<() => Promise<number>> {
  await openBackendTime(client);
  const last = new Map<number, number>();
  return async () => {
    const { rows } = await client.query<{ pid: number }>(
      `select pid from pg_catalog.pg_stat_activity
       where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid()`,
    );
    const used = await Promise.all(
      rows.map(async ({ pid }) => {
        const before = last.get(pid) ?? 0;
        const now = await readUsedMicros(pid).catch(() => before); // it has just ended
        last.set(pid, now);
        return now - before;
      }),
    );
    return used.reduce((sum, micros) => sum + micros, 0);
  };
}

async function readUsedMicros(pid: number): Promise<number> {
  // Linux adds the last time slice only when the process stops running.
  do await pause(1);
  while (readProcess(pid, 'stat').includes(') R '));
  return Number.parseInt(readProcess(pid, 'schedstat'), 10) / 1000;
}

function readProcess(pid: number, file: string): string {
  return readFileSync(`/proc/${pid}/${file}`, 'utf8');
}
