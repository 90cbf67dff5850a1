/**
 * Those who wait for a job or watch it poll. In one process, their reads of one kind share a statement, and only two such
 * statements run at once. So a crowd of readers slows down its own polls, and nothing else.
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

/** A statement reads no further job once its response has this size. */
const MAX_RESPONSE_BYTES = 1024 * 1024;

/** The arguments of each routine after the job's id, from the request `r`. */
const ARGUMENTS = {
  job_status: '',
  get_job: `, (r ->> 'explain')::boolean`,
  watch_job: `, (r ->> 'resets')::int, (r ->> 'after')::int`,
};
type Routine = keyof typeof ARGUMENTS;
type Read = { readonly value: unknown } | 'left_out';

const BATCHERS = new WeakMap<Sql, Partial<Record<Routine, Batcher<object, Read>>>>();

/** `callValue` for a read of one job. Its statement starts after this call, so it sees all earlier commits. */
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

/** Returns the responses to the first requests, at least one. */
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
