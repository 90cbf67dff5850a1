/** Reads `migrations/routines/`. A file has one routine with its private helpers, or helpers that several routines share. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { migrationsFolder } from './folder.ts';

const FUNCTION_NAME = /^create or replace function leasehold\.(\w+)/m;
/** An empty line before a comment or a function, at the left margin. */
const BETWEEN_FUNCTIONS = /\n(?=\n(?:--|create or replace function))/;
const ACCESS =
  /^comment on function .* is (?:'|\$\$)\s*roles: (.*);\s+router: ([^]*?)(?:'|\s\$\$);$/m;

/** Who may run a public routine, and where it runs behind a shard router. Its `comment on function` says both. */
export interface RoutineAccess {
  /** The role `service` may run every public routine, and `operator` those of `reader`. */
  readonly roles: readonly string[];
  /** See `infra/router/routes.ts`. */
  readonly route: string;
}

/** Returns the text of each file, sorted by path. */
function readRoutineFiles(): string[] {
  const folder = join(migrationsFolder(), 'routines');
  return readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.sql'))
    .toSorted()
    .map((file) => readFileSync(join(folder, file), 'utf8').replaceAll('\r\n', '\n'));
}

/** Returns the text of each function with its comments, by name. Functions of the same name share one text. */
export function readRoutines(): ReadonlyMap<string, string> {
  const routines = new Map<string, string>();
  for (const text of readRoutineFiles().flatMap((file) => file.split(BETWEEN_FUNCTIONS))) {
    const name = FUNCTION_NAME.exec(text)?.[1];
    if (name !== undefined) routines.set(name, `${routines.get(name) ?? ''}${text.trim()}\n`);
  }
  return routines;
}

/** Returns the public routines, by name. */
export function readPublicRoutines(): ReadonlyMap<string, RoutineAccess> {
  const routines = new Map<string, RoutineAccess>();
  for (const [name, text] of readRoutines()) {
    const [, roles, route] = ACCESS.exec(text) ?? [];
    if (roles === undefined || route === undefined) continue;
    routines.set(name, { roles: roles.split(', '), route: route.replaceAll(/\s+/g, ' ') });
  }
  return routines;
}
