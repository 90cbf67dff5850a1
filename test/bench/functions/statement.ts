import type pg from 'pg';

/** The body of a request in Neon's HTTP protocol. */
export interface Statement {
  readonly query: string;
  readonly params: unknown[];
}

/** Runs the statement, and returns the response that Neon's driver expects. That driver parses the values itself. */
export async function runStatement(
  database: pg.Pool | pg.Client,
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
