import { inject } from 'vitest';

declare module 'vitest' {
  interface ProvidedContext {
    /** One for each test worker. Call `testServer()` to get your own. */
    servers: readonly TestServer[];
    /** True in the test project that uses the pooler. */
    pooled: boolean;
  }
}

export interface TestServer {
  readonly host: string;
  readonly port: number;
  readonly user: string;
  readonly password: string;
  /** `postgres://user:password@host:port`, without a database. */
  readonly url: string;
  /** A migrated database without connections. Each test file copies it. */
  readonly template: string;
  /** The same, with the test clock. */
  readonly clockTemplate: string;
  /** PgBouncer in front of this server, if the machine has it. */
  readonly pooler: { readonly host: string; readonly port: number } | undefined;
}

/**
 * The Postgres of this test worker. No other test file uses it meanwhile. That matters, because the cursors of the log wait for
 * the oldest transaction of the whole server, and because roles and the write-ahead log belong to the whole server.
 */
export function testServer(): TestServer {
  const worker = Number(process.env['VITEST_POOL_ID']);
  const server = inject('servers')[worker - 1];
  if (server === undefined) throw new Error(`No Postgres was started for test worker ${worker}.`);
  return server;
}
