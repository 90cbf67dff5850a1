import type { JsonObject } from '../../../../shared/lib/json.ts';
import { GENERATED } from '../../../../infra/generate/openapi/documents.ts';

/** A copy of the document that a test can change. */
export type EditableDocument = { [key: string]: EditableDocument };

export function changeDocument(
  bend: (document: EditableDocument) => void,
  base: JsonObject = GENERATED,
): JsonObject {
  const copy = structuredClone(base) as unknown as EditableDocument;
  bend(copy);
  return copy as unknown as JsonObject;
}

/** Returns the value at a path of keys. Throws when it is missing, because the test would change nothing. */
export function at(document: EditableDocument, ...keys: readonly string[]): EditableDocument {
  let current: EditableDocument = document;
  for (const key of keys) {
    const next: EditableDocument | undefined = current[key];
    if (next === undefined) throw new Error(`nothing at ${keys.join(' / ')}`);
    current = next;
  }
  return current;
}

export const set = (place: EditableDocument, key: string, value: unknown): void => {
  Object.assign(place, { [key]: value });
};
export const schema = (document: EditableDocument, name: string): EditableDocument =>
  at(document, 'components', 'schemas', name);
export const field = (
  document: EditableDocument,
  name: string,
  property: string,
): EditableDocument => at(schema(document, name), 'properties', property);
export const enqueue = (document: EditableDocument): EditableDocument =>
  at(document, 'paths', '/v1/jobs', 'post');
export const remove = (list: unknown, value: string): string[] =>
  (list as string[]).filter((one) => one !== value);
