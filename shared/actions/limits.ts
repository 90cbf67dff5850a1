/** Reads and sets a limit's per-key values. See `migrations/routines/limits/acquire.sql` for an overview. */
import type * as z from 'zod';

import { callValue } from '../database/call-sql.ts';
import { LeaseholdError } from '../lib/errors.ts';
import { collectLimits } from '../limits/declare.ts';
import type { LimitDocument, limitKeyPage } from '../limits/schemas.ts';
import type { ActionContext } from './context.ts';

type Key = { readonly name: string; readonly key: string };
type KeyPage = z.infer<typeof limitKeyPage>;

/** @throws {LeaseholdError} `not_found` */
export async function getLimit(context: ActionContext, { name, key }: Key): Promise<LimitDocument> {
  const found: LimitDocument | null = await callValue(context.sql, 'get_limit', {
    name,
    key,
    declared: findDeclared(context, name),
  });
  return found ?? throwUnknown(name);
}

/**
 * Replaces a key's overrides. If `values` is empty, the key reverts to the limit's declared values.
 * @param is_partial true to keep the overrides that `values` leaves out
 * @throws {LeaseholdError} `not_found`
 */
export async function setLimit(
  context: ActionContext,
  { name, key }: Key,
  values: object,
  is_partial?: true,
): Promise<LimitDocument> {
  const stored: LimitDocument | null = await callValue(context.sql, 'set_limit', {
    name,
    key,
    values,
    is_partial,
    raise: context.isInList,
    actor: context.actor,
    declared: findDeclared(context, name),
  });
  if (stored === null) throwUnknown(name);
  await context.changed({ dispatch: true });
  return stored;
}

/** @throws {LeaseholdError} `not_found` */
export async function listLimitKeys(
  context: ActionContext,
  {
    name,
    limit,
    cursor,
  }: { readonly name: string; readonly limit: number; readonly cursor?: string | undefined },
): Promise<KeyPage> {
  const page: KeyPage | null = await callValue(context.sql, 'list_limit_keys', {
    name,
    limit,
    after: cursor ?? null,
    declared: findDeclared(context, name),
  });
  return page ?? throwUnknown(name);
}

/**
 * Returns a limit's values as declared in the app's code. They are needed as a fallback, because the database doesn't have them
 * until the dispatcher first runs.
 */
function findDeclared({ handlers }: ActionContext, name: string): object | undefined {
  const listed = handlers.limits?.filter((limit) => limit.name === name);
  return collectLimits(listed ?? [], [])?.values[name];
}

export function throwUnknown(name: string): never {
  throw new LeaseholdError(
    'not_found',
    `There is no limit "${name}". Add it to leasehold({ limits }).`,
  );
}
