import type pg from 'pg';

import { SLOW_AUTOVACUUM } from '../../engine/migrations/support/schema-facts.ts';

const QUEUE = 'history';

/**
 * Fills the tables with finished jobs, so that the migration has a history to work on. One job really runs; the
 * others are copies of its rows under new ids.
 */
export async function fillHistory(pool: pg.Pool, count: number): Promise<void> {
  const client = await pool.connect();
  try {
    await client.query(
      `select leasehold.enqueue(leasehold.new_job_id(), $1::text, 'kept', '{"note": "an ordinary payload of some bytes"}')`,
      [QUEUE],
    );
    const { rows } = await client.query<{ job_id: string; fencing_token: string }>(
      `select job_id, fencing_token from leasehold.claim($1::text, 'filler', gen_random_uuid())`,
      [QUEUE],
    );
    const [model] = rows;
    if (model === undefined) throw new Error('nothing to copy');
    await client.query(
      `select leasehold.complete($1::uuid, 'filler', $2::bigint, '{"sent": true}')`,
      [model.job_id, model.fencing_token],
    );
    await client.query('begin');
    await client.query(
      `create temp table copies on commit drop as select leasehold.new_job_id() as id from generate_series(1, $1::int)`,
      [count],
    );
    await copy(client, model.job_id, { table: 'jobs', key: 'id', kept: [] });
    await copy(client, model.job_id, {
      table: 'job_events',
      key: 'job_id',
      kept: ['id', 'xact_id'],
    });
    await client.query(`analyze leasehold.job_events, leasehold.jobs; ${SLOW_AUTOVACUUM}; commit`);
    // A real history was counted for the charts as it grew. Otherwise each tick would work on that backlog.
    await client.query(`update leasehold.maintenance set (xact_id, event_id) =
      (select e.xact_id, e.id from leasehold.job_events e order by e.xact_id desc, e.id desc limit 1)
      where kind = 'cursor' and name = 'stats'`);
  } finally {
    client.release();
  }
}

/** Deletes these jobs, so that the check of the log need not read equal copies. Returns how many there still were. */
export async function removeHistory(pool: pg.Pool): Promise<number | null> {
  await pool.query(`set local session_replication_role = replica;
    delete from leasehold.job_events e where e.job_id <= (select id from leasehold.jobs where queue = '${QUEUE}' order by id desc limit 1)`);
  return (await pool.query('delete from leasehold.jobs where queue = $1', [QUEUE])).rowCount;
}

/** Copies the rows of one job. Columns in `kept` get their default values. */
async function copy(
  client: pg.PoolClient,
  id: string,
  { table, key, kept }: { readonly table: string; readonly key: string; readonly kept: string[] },
): Promise<void> {
  const { rows } = await client.query<{ columns: string }>(
    `select string_agg(quote_ident(attname), ', ' order by attnum) as columns from pg_attribute
     where attrelid = to_regclass('leasehold.' || $1::text) and attnum > 0 and not attisdropped and attname <> all ($2::text[])`,
    [table, [key, ...kept]],
  );
  const columns = rows[0]?.columns ?? '';
  await client.query(
    `insert into leasehold.${table} (${key}, ${columns})
     select c.id, ${columns
       .split(', ')
       .map((column) => `m.${column}`)
       .join(', ')}
     from copies c cross join leasehold.${table} m where m.${key} = $1::uuid
     order by c.id${kept.includes('id') ? ', m.id' : ''}`,
    [id],
  );
}
