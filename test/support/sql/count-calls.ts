import pg from 'pg';

/** Commits a statement, and returns how often it called each SQL function, including those that run at the commit. */
export async function countCalls(pool: pg.Pool, text: string, values: unknown[] = []) {
  // A connection that was used before may still have counts from its earlier transactions.
  const client = new pg.Client(pool.options);
  await client.connect();
  try {
    await client.query(`begin; set local track_functions = 'pl'`);
    await client.query(text, values);
    await client.query('set constraints all immediate');
    const { rows } = await client.query<{ funcname: string; calls: number }>(
      'select funcname, calls::int from pg_stat_xact_user_functions',
    );
    await client.query('commit');
    return Object.fromEntries(rows.map(({ funcname, calls }) => [funcname, calls]));
  } finally {
    await client.end();
  }
}
