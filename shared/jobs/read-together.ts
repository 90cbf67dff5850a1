/**
 * Batches the polling reads of callers that are waiting for a job or watching it. Within a process, reads of the same kind share
 * a statement, and at most two of those statements run at a time. So when there are many readers, they slow each other down but
 * leave connections free for other queries.
 */
import { callValue } from '../database/call-sql.ts';
import type { Args } from '../database/call-sql.ts';
import { afterMicrotask, createBatcher, MAX_BULK_IN_FLIGHT } from '../lib/batcher.ts';
import type { Batcher } from '../lib/batcher.ts';
import type { Sql, Timer } from '../lib/ports.ts';
import type { KeyPorts } from './keys.ts';

export interface ReadPorts extends KeyPorts {
  readonly timer: Timer;
  readonly platform?: { readonly sharesPromises?: boolean };
}

/** A batch stops reading jobs once its response reaches this size. */
const MAX_RESPONSE_BYTES = 1024 * 1024;

/** The SQL for each routine's arguments after the job id. `r` is the request, as JSON. */
const ARGUMENTS = {
  job_status: '',
  get_job: `, (r ->> 'explain')::boolean`,
  watch_job: `, (r ->> 'resets')::int, (r ->> 'after')::int`,
};
type Routine = keyof typeof ARGUMENTS;
type Read = { readonly value: unknown } | 'left_out';

const BATCHERS = new WeakMap<Sql, Partial<Record<Routine, Batcher<object, Read>>>>();

/**
 * Reads one job like `callValue`, but batched. The read never joins a statement that is already running, so it sees everything
 * committed before this call.
 */
export async function readTogether<Name extends Routine>(
  { sql, timer, platform }: ReadPorts,
  routine: Name,
  args: Required<Args<Name>>,
): Promise<unknown> {
  if (!platform?.sharesPromises) return await callValue(sql, routine, args as never);
  const batchers = BATCHERS.get(sql) ?? {};
  BATCHERS.set(sql, batchers);
  const send = (requests: object[]) => readBatch(sql, routine, requests);
  const join = (batchers[routine] ??= createBatcher(
    timer,
    afterMicrotask,
    send,
    'left_out',
    MAX_BULK_IN_FLIGHT,
  ));
  let read: Read = 'left_out';
  while (read === 'left_out') read = await join(args, 0);
  return read.value;
}

/** Runs a batch of reads in order. It may stop early to limit the response size, but always returns at least one result. */
async function readBatch(sql: Sql, routine: Routine, requests: object[]): Promise<readonly Read[]> {
  const text = `with recursive reads (n, value, bytes) as (
      select 0, null::jsonb, 0
      union all
      select n + 1, v, bytes + coalesce(octet_length(v::text), 0)
      from reads, jsonb_array_element($1::jsonb, n) r, leasehold.${routine}((r ->> 'job_id')::uuid${ARGUMENTS[routine]}) v
      where n < jsonb_array_length($1::jsonb) and bytes < $2::int
    )
    select value from reads where n > 0 order by n`;
  return await sql.query<{ value: unknown }>(text, [JSON.stringify(requests), MAX_RESPONSE_BYTES]);
}
