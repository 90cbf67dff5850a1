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
  const read = (file: string): string => readFileSync(`/proc/${pid}/${file}`, 'utf8');
  const usedMicros = async (): Promise<number> => {
    // Linux adds the last time slice only when the process stops running.
    do await pause(1);
    while (read('stat').includes(') R '));
    return Number.parseInt(read('schedstat'), 10) / 1000;
  };
  try {
    // If Postgres runs somewhere else, another process of this machine can have the same id.
    if (read('cmdline').includes(name) && (await usedMicros()) > 0) return usedMicros;
  } catch {
    // The message below also explains a missing file.
  }
  throw new Error(
    `Cannot read the processor time of Postgres from /proc/${pid}/schedstat. This benchmark needs Linux, with Postgres on the same machine and in the same container. Run it on Linux without DATABASE_URL.`,
  );
}
