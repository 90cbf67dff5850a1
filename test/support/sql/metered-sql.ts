import pg from 'pg';

import { createTypeParsers } from '../../../shared/database/driver.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { buffers, runExplained } from './explained.ts';
import type { ExplainedStatement } from './explained.ts';

/** One statement that an operation sent. */
export interface MeteredCall {
  readonly text: string;
  /** Number of pages that it read, with all statements inside it. */
  readonly pages: number;
  readonly statements: readonly ExplainedStatement[];
}

/** The database port for operations, on one session. It records the cost of each statement. */
export interface MeteredSql {
  readonly sql: Sql;
  readonly calls: MeteredCall[];
}

export function createMeteredSql(client: pg.PoolClient): MeteredSql {
  const calls: MeteredCall[] = [];
  return {
    calls,
    sql: {
      query: async (text, values) => {
        const query = { text, values: [...values], types: createTypeParsers(pg.types) };
        const { statements, rows } = await runExplained(client, query);
        const outer = statements.at(-1);
        if (outer === undefined) throw new Error('no statement ran');
        calls.push({ text, pages: buffers(outer.plan), statements });
        return rows as never;
      },
    },
  };
}
