/** A write in the app's transaction runs with the current role of that. If Postgres denies it, we name the smallest grant. */
import { errorWithState } from '../database/adapters.ts';
import type { Statement, Transaction } from '../database/adapters.ts';
import { inSchema } from '../database/in-schema.ts';
import { LeaseholdError } from '../lib/errors.ts';

const DENIED = '42501';

/** By the start of a routine's name. The first match counts, and all other routines in a transaction need `operator`. */
const ROLES = Object.entries({
  producer: /^(?:enqueue|append_event|publish)/,
  signaler: /^signal/,
  worker: /^(?:complete|save_step|check_cancelled)/,
  consumer: /^(?:accept|park)/,
  reader: /^(?:find|get|job|list|matching|suggest)_/,
});

/** Returns the adapter for the statements of one app: they go to its schema, and `explainDenial` gets their errors. */
export function forApp(adapter: Transaction, schema: string | undefined): Transaction {
  return {
    run: async (statement) => {
      try {
        return await adapter.run({ ...statement, text: inSchema(statement.text, schema) });
      } catch (error) {
        throw explainDenial(error, [statement], schema);
      }
    },
  };
}

/** Replaces an error that denies one of these statements. Others stay, because the app's own queries can be denied too. */
export function explainDenial(
  error: unknown,
  ours: readonly (Statement | undefined)[],
  schema = 'leasehold',
): unknown {
  const denied = errorWithState(error, DENIED) as Error | undefined;
  if (denied === undefined || error instanceof LeaseholdError) return error;
  // The message may be translated, and Knex puts the statement in front of it.
  const words = denied.message.replace(/^select .* - /s, '').split(/\W+/);
  const missing = ours
    .flatMap((statement) => findRoutines(statement?.text ?? ''))
    .filter((name) => [name, schema, 'announce_commit'].some((word) => words.includes(word)));
  if (missing.length === 0) return error;
  const grants = [...new Set(missing.map(toRole))].map(
    (role) => `${schema}.grant_role('${role}', '<role>')`,
  );
  return new LeaseholdError(
    'database_error',
    `The database role of this transaction lacks a privilege. Nothing was written. As the owner, run: select ${grants.join(', ')}; If you use "set local role", you can also make this call before it.`,
    { cause: error, sqlState: DENIED },
  );
}

/** Whether a statement only looks something up. */
export function isLookUp(text: string): boolean {
  return findRoutines(text).every((name) => toRole(name) === 'reader');
}

/** Without `announce_commit`, which comes with each role that writes. */
function findRoutines(text: string): string[] {
  return text.match(/(?<=\bleasehold\.)(?!announce_commit)\w+(?=\()/g) ?? [];
}

function toRole(routine: string): string {
  return ROLES.find(([, names]) => names.test(routine))?.[0] ?? 'operator';
}
