import type pg from 'pg';

/** The body of a request in Neon's HTTP protocol. */
export interface Statement {
  readonly query: string;
  readonly params: unknown[];
}

/** Runs the statement, and returns the response that Neon's driver expects. That driver parses the values itself. */
export async function runStatement(
  database: pg.Pool | pg.ClientBase,
  { query, params }: Statement,
): Promise<{ status: number; body: string }> {
  const types = { getTypeParser: () => String } as pg.CustomTypesConfig;
  try {
    const { fields, rows } = await database.query({
      text: query,
      values: params,
      rowMode: 'array',
      types,
    });
    return { status: 200, body: JSON.stringify({ fields, rows }) };
  } catch (error) {
    const { message } = error as Error;
    return { status: 400, body: JSON.stringify({ ...(error as object), message }) };
  }
}

/** Runs the statements of a Neon list in one transaction. */
export async function runList(
  pool: pg.Pool,
  statements: readonly Statement[],
): Promise<{ status: number; body: string }> {
  const client = await pool.connect();
  try {
    await client.query('begin');
    const results = [];
    for (const statement of statements) {
      const response = await runStatement(client, statement);
      if (response.status !== 200) return response;
      results.push(response.body);
    }
    return { status: 200, body: `{"results": [${results.join()}]}` };
  } finally {
    // After an error, Postgres turns this into a rollback.
    await client.query('commit').finally(() => client.release());
  }
}
