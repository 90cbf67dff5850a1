import type { z } from 'zod';

import { invalidRequest } from './errors.ts';
import type { FieldProblem } from './errors.ts';
import { formatJsonPath } from './json.ts';
import type { JsonPath } from './json.ts';
import { MAX_FIELD_PROBLEMS } from './limits.ts';
import type { SchemaIssue } from './standard-schema.ts';

export type ParseOutcome<Value> =
  | { readonly ok: true; readonly value: Value }
  | { readonly ok: false; readonly problems: readonly FieldProblem[] };

/**
 * Validates a value against a zod schema. Returns either the parsed value or a list of `FieldProblem`s.
 *
 * @param schema must be synchronous
 * @example parseWith(z.strictObject({ a: z.int() }), { b: 1 })
 * // { ok: false, problems: [{ path: 'a', message: 'is required' }, { path: 'b', message: 'is not a known field' }] }
 */
export function parseWith<Schema extends z.ZodType>(
  schema: Schema,
  value: unknown,
): ParseOutcome<z.output<Schema>> {
  const parsed = schema.safeParse(value);
  if (parsed.success) return { ok: true, value: parsed.data };
  return { ok: false, problems: toFieldProblems(parsed.error.issues) };
}

/** Like `parseWith`, but throws `invalid_request` if validation fails. */
export function parseOrThrow<Value>(schema: z.ZodType<Value>, value: unknown): Value {
  const parsed = parseWith(schema, value);
  if (!parsed.ok) throw invalidRequest(parsed.problems);
  return parsed.value;
}

/**
 * Converts schema issues to a deduplicated list of at most `MAX_FIELD_PROBLEMS` field problems. With zod, each unknown key is
 * reported separately. The messages never contain values.
 *
 * @param inside the path to the validated value, such as `['payload']`
 */
export function toFieldProblems(
  issues: readonly SchemaIssue[],
  inside: JsonPath = [],
): FieldProblem[] {
  const problems = new Map<string, FieldProblem>();
  const add = (path: JsonPath, message: string): void => {
    const problem = { path: formatJsonPath([...inside, ...path]), message };
    if (problems.size < MAX_FIELD_PROBLEMS) problems.set(JSON.stringify(problem), problem);
  };
  for (const issue of issues) {
    const path = (issue.path ?? []).map((part) => {
      const key = typeof part === 'object' ? part.key : part;
      return typeof key === 'symbol' ? key.toString() : key;
    });
    if ('code' in issue && issue.code === 'unrecognized_keys' && 'keys' in issue) {
      for (const key of issue.keys as string[]) add([...path, key], 'is not a known field');
    } else {
      add(path, issue.message);
    }
  }
  return [...problems.values()];
}

/**
 * Creates zod parameters that use `rule` as the error message. If the field is missing, the message is prefixed with "is
 * required; it".
 *
 * @param rule the requirement, worded to follow the field name, such as `must be an integer from 1 to 100`
 */
export function stating(rule: string): { error: (issue: { input?: unknown }) => string } {
  return { error: (issue) => (issue.input === undefined ? `is required; it ${rule}` : rule) };
}
