import type { Move } from './move.ts';
import { NEW_VALUES } from './tables.ts';

const BYTES_PER_CHUNK = 1_000_000;

/**
 * Inserts the rows of a query in the source into a table of the target. The source must be in a transaction. Rows travel
 * as the text that Postgres writes, so numbers, times and JSON stay exact. Memory holds one chunk plus one row.
 */
export async function copyRows(
  { source, target }: Move,
  table: string,
  query: string,
  values: unknown[],
): Promise<void> {
  await source.rows(
    `declare chunks no scroll cursor for
     select array_agg(l.line order by l.bytes)::text as chunk
     from (
       select x.line, sum(octet_length(x.line)) over (rows unbounded preceding) as bytes
       from (select r::text as line from (${query}) r offset 0) x
     ) l
     group by l.bytes / ${BYTES_PER_CHUNK} order by l.bytes / ${BYTES_PER_CHUNK}`,
    values,
  );
  let columns: string[] | undefined;
  for (;;) {
    const [row] = await source.rows<{ chunk: string }>('fetch chunks');
    if (row === undefined) break;
    columns ??= await target.value<string[]>(
      `array(select quote_ident(attname) from pg_attribute
       where attrelid = $1::regclass and attnum > 0 and not attisdropped order by attnum)`,
      [`leasehold.${table}`],
    );
    const rows = `unnest($1::leasehold.${table}[])`;
    if (table === 'job_state') {
      // An older copy of another job may still have the dedup key. That job has changed since, and is copied again.
      await target.rows(
        `delete from leasehold.job_state s using ${rows} n where s.queue = n.queue and s.dedup_key = n.dedup_key`,
        [row.chunk],
      );
    }
    await target.rows(
      `insert into leasehold.${table} overriding system value
       select ${columns.map((column) => NEW_VALUES[`${table}.${column}`] ?? column).join(', ')} from ${rows}
       ${table === 'schedule_slots' ? 'on conflict do nothing' : ''}`,
      [row.chunk],
    );
  }
  await source.rows('close chunks');
}
