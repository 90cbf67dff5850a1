import type { ClientBase } from 'pg';

import type { Transaction } from '../../shared/database/adapters.ts';

/** The adapter for a client of `pg` that has sent `begin`, for tests that go below `jobs.transaction`. */
export function pgTransaction(client: ClientBase): Transaction {
  return { run: ({ text, values }) => client.query(text, [...values]) };
}
