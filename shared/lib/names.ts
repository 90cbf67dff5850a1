import { MAX_QUEUE_NAME_CHARS, MAX_TYPE_NAME_CHARS } from './limits.ts';

/**
 * The rule for names of queues and job types. Names never become parts of SQL identifiers or file names, so quotes,
 * slashes and emoji are allowed. Control characters and white space at the ends are not, and neither are "." and "..",
 * which URLs would drop.
 */
export function nameRule(maxChars: number): string {
  return (
    `must be 1 to ${maxChars} characters, with no control characters, no white space at either end, ` +
    'and not "." or ".."'
  );
}

export const QUEUE_NAME_RULE = /* @__PURE__ */ nameRule(MAX_QUEUE_NAME_CHARS);
export const TYPE_NAME_RULE = /* @__PURE__ */ nameRule(MAX_TYPE_NAME_CHARS);

/** Checks a name against `nameRule`. Characters are Unicode code points, as in Postgres. */
export function isValidName(name: string, maxChars: number): boolean {
  if (name === '' || name === '.' || name === '..') return false;
  // A code point has at most two code units, so a huge name is rejected without counting.
  if (name.length > 2 * maxChars) return false;
  if (name.length > maxChars && Array.from(name).length > maxChars) return false;
  if (/\p{Cc}/u.test(name) || !name.isWellFormed()) return false;
  return name === name.trim();
}

/** Whether only Leasehold adds jobs of this type. Their handlers trust them. The test job is for everyone. */
export function isReservedType(type: string): boolean {
  return /^leasehold\.(?!test$)|\.on(?:Dead|Cancel)$/.test(type);
}

/** Whether Postgres can read a value as a UUID. Any other id belongs to no job. */
export function isUuid(id: unknown): boolean {
  return typeof id === 'string' && /^[\da-f]{8}(?:-?[\da-f]{4}){4}[\da-f]{8}$/i.test(id);
}

/**
 * The scopes of a token. `enqueue`: add jobs. `work`: take jobs and report results. `operate`: retry, cancel, pause and
 * configure; it includes `read`. `read`: read only. `human`: decide jobs that need a person. `signal`: send signals to jobs.
 * `delete`: delete ended jobs with their history. `outbox`: append events, which the relay signs.
 */
export const SCOPES = [
  'enqueue',
  'work',
  'operate',
  'read',
  'human',
  'signal',
  'delete',
  'outbox',
] as const;
export type Scope = (typeof SCOPES)[number];
/** `wake` is only in the tokens that `wakeUrl` signs. It allows `POST /v1/wake`, and nothing else. */
export type RouteScope = Scope | 'wake';

/** These scopes must list their queues, or say "all". Otherwise each new job type would widen them unnoticed. */
export function needsQueues(scopes: readonly string[]): boolean {
  return scopes.includes('enqueue') || scopes.includes('work');
}

/** Adds `read` to `operate`: changes return what they have changed. */
export function effectiveScopes(granted: readonly string[]): ReadonlySet<string> {
  return new Set(granted.includes('operate') ? [...granted, 'read'] : granted);
}

/** The type and the queue of the jobs that call `onAlert`. */
export const ALERT_TYPE = 'leasehold.alert';
