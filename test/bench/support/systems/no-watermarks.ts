import type { BenchServer } from '../bench-database.ts';
import { openLeasehold } from './leasehold.ts';
import type { QueueSystem } from './queue-system.ts';

/** A trigger discards every low watermark. So each claim reads its index from the start. All other code is the same. */
const DISCARD_WATERMARKS = `
create function leasehold.discard_watermark() returns trigger
language plpgsql
as $$
begin
  return null;
end
$$;
create trigger discard_watermark
  before insert on leasehold.claim_watermarks
  for each row execute function leasehold.discard_watermark();
`;

/** The control for low watermarks: Leasehold without them. */
export async function openWithoutWatermarks(server: BenchServer): Promise<QueueSystem> {
  const system = await openLeasehold(server, 'no-watermarks');
  await system.database.pool.query(DISCARD_WATERMARKS);
  return system;
}
