import type { BenchServer } from './bench-database.ts';
import { openGraphile } from './systems/graphile-worker.ts';
import { openLeasehold } from './systems/leasehold.ts';
import { openPgBoss } from './systems/pg-boss.ts';
import type { QueueSystem } from './systems/queue-system.ts';

/** Names of the systems in the results. */
export const OURS = 'Leasehold, two-call';
export const OURS_BATCHED = 'Leasehold, batched';
export const GRAPHILE = 'graphile-worker, unbatched';
export const GRAPHILE_BATCHED = 'graphile-worker, batched';
export const PG_BOSS = 'pg-boss';

/** Opens Leasehold in all forms, each with its own database, and then the peers. */
export async function openAll(server: BenchServer): Promise<QueueSystem[]> {
  return [
    await openLeasehold(server, 'two-call'),
    await openLeasehold(server, 'batched'),
    await openLeasehold(server, 'unprepared'),
    await openGraphile(server, 'unbatched'),
    await openGraphile(server, 'batched'),
    await openPgBoss(server),
  ];
}

/** Closes all systems one by one, even if one fails. */
export async function closeAll(systems: readonly QueueSystem[]): Promise<void> {
  for (const system of systems) await system.close().catch(() => undefined);
}
