import type pg from 'pg';

export interface AroundCommit {
  /** Called before the commit is sent. If it throws, there is no commit. */
  readonly before?: (client: pg.PoolClient) => Promise<unknown>;
  /** Called when the commit has succeeded. If it throws, the caller never learns of it. */
  readonly after?: () => Promise<unknown>;
}

/** A pool whose transactions can be held, or break, at their commit. */
export function faultyPool(pool: pg.Pool, { before, after }: AroundCommit): pg.Pool {
  const connect = async (): Promise<pg.PoolClient> => {
    const client = await pool.connect();
    const query = async (text: string, values?: unknown[]): Promise<unknown> => {
      if (text !== 'commit') return await client.query(text, values);
      await before?.(client);
      const result = await client.query(text);
      await after?.();
      return result;
    };
    return new Proxy(client, {
      get: (target, name) => {
        if (name === 'query') return query;
        const value: unknown = Reflect.get(target, name);
        return typeof value === 'function' ? (value.bind(target) as unknown) : value;
      },
    });
  };
  return { totalCount: 0, idleCount: 0, connect } as unknown as pg.Pool;
}
