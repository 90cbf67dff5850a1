import type { BenchServer } from '../bench-database.ts';
import { openLeasehold } from './leasehold.ts';
import type { QueueSystem } from './queue-system.ts';

/** A trigger discards every claim floor. So each claim reads its index from the start. All other code is the same. */
const DISCARD_FLOORS = `
create function leasehold.discard_floor() returns trigger
language plpgsql
as $$
begin
  return null;
end
$$;
create trigger discard_floor
  before insert on leasehold.claim_floors
  for each row execute function leasehold.discard_floor();
`;

/** The control for claim floors: Leasehold without them. */
export async function openWithoutFloors(server: BenchServer): Promise<QueueSystem> {
  const system = await openLeasehold(server, 'no-floors');
  await system.database.pool.query(DISCARD_FLOORS);
  return system;
}
