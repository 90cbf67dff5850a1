import { isJsonObject } from '../../../shared/lib/json.ts';
import type { JsonObject, JsonValue } from '../../../shared/lib/json.ts';

/**
 * Finds the part of a document to which a reference points.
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

/** Returns the object, or follows its reference. Returns an empty object when there is none. */
export function objectAt(document: JsonObject, value: JsonValue | undefined): JsonObject {
  if (value === undefined || !isJsonObject(value)) return {};
  const { $ref } = value;
  if (typeof $ref !== 'string') return value;
  return objectAt(document, lookUp(document, $ref));
}

/** Returns the text, or an empty one for any other value. */
export function textOf(value: JsonValue | undefined): string {
  return typeof value === 'string' ? value : '';
}
