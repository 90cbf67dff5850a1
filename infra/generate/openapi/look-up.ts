import { isJsonObject } from '../../../shared/lib/json.ts';
import type { JsonObject, JsonValue } from '../../../shared/lib/json.ts';

/**
 * Resolves a `$ref` within a document.
 *
 * @param ref such as `#/components/schemas/Job`
 */
export function lookUp(document: JsonObject, ref: string): JsonValue | undefined {
  let current: JsonValue | undefined = document;
  for (const part of ref.split('/').slice(1)) {
    const name = part.replaceAll('~1', '/').replaceAll('~0', '~');
    current =
      current !== undefined && isJsonObject(current) && Object.hasOwn(current, name)
        ? current[name]
        : undefined;
  }
  return current;
}

/** Returns the value as an object, following any `$ref`. Returns an empty object if the value isn't an object. */
export function objectAt(document: JsonObject, value: JsonValue | undefined): JsonObject {
  if (value === undefined || !isJsonObject(value)) return {};
  const { $ref } = value;
  if (typeof $ref !== 'string') return value;
  return objectAt(document, lookUp(document, $ref));
}

/** Returns the value if it is a string, and an empty string otherwise. */
export function textOf(value: JsonValue | undefined): string {
  return typeof value === 'string' ? value : '';
}
