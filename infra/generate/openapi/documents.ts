import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

import { openapiDocument } from '../../../functions/http/openapi.ts';
import type { JsonObject } from '../../../shared/lib/json.ts';

/** The OpenAPI document that the code generates. */
export const GENERATED: JsonObject = openapiDocument();

/** The path of the generated document. It ships in the package, but isn't checked into git. */
export const CURRENT_FILE = fileURLToPath(new URL('../../../docs/openapi.json', import.meta.url));

/** The path of the last release's document, which is updated only during a release. */
export const RELEASED_FILE = fileURLToPath(
  new URL('../../../docs/openapi.released.json', import.meta.url),
);

export function fileText(document: JsonObject): string {
  return `${JSON.stringify(document, null, 2)}\n`;
}

export function readDocument(file: string): JsonObject {
  return JSON.parse(readFileSync(file, 'utf8')) as JsonObject;
}
