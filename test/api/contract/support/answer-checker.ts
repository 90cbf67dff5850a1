import type { ValidateFunction } from 'ajv';
import addFormats from 'ajv-formats';
import { Ajv2020 } from 'ajv/dist/2020.js';

import { isJsonObject } from '../../../../shared/lib/json.ts';
import type { JsonObject, JsonValue } from '../../../../shared/lib/json.ts';
import { objectAt } from '../../../../infra/generate/openapi/look-up.ts';

const DOCUMENT_ID = 'https://leasehold.test/openapi.json';

export interface SeenAnswer {
  readonly method: string;
  /** With the query string. */
  readonly path: string;
  readonly status: number;
  readonly headers: Headers;
  readonly body: unknown;
}

/** Compares real answers with the document. `ajv` decides, not our own code. */
export interface AnswerChecker {
  /** What is wrong with one answer. A field that the document does not know is a fault too. */
  faults(answer: SeenAnswer): readonly string[];
  /** Operation and status of each checked answer, such as `getJob 200`. */
  readonly seen: ReadonlySet<string>;
}

export function createAnswerChecker(document: JsonObject): AnswerChecker {
  const ajv = createAjv();
  const closed = closeObjects(document);
  ajv.addSchema({ ...closed, $id: DOCUMENT_ID });
  const compiled = new Map<string, ValidateFunction>();
  const seen = new Set<string>();
  return {
    seen,
    faults: ({ method, path, status, headers, body }) => {
      const found = operationAt(document, method, path);
      if (found === undefined) return [`${method} ${path} is not in the document`];
      const { operation, pointer } = found;
      const name = `${String(operation['operationId'] as string)} ${status}`;
      seen.add(name);
      const answerRef = objectAt(document, operation['responses'])[String(status)];
      if (answerRef === undefined) return [`${name} is not in the document`];
      const answer = objectAt(document, answerRef);
      const missing = Object.entries((answer['headers'] ?? {}) as JsonObject)
        .filter(([name, one]) => objectAt(document, one)['required'] === true && !headers.has(name))
        .map(([name]) => name);
      const faults = missing.map((header) => `${name} has no header ${header}`);
      const content = answer['content'];
      if (content === undefined) return faults;
      const type = (headers.get('content-type') ?? '').split(';')[0] ?? '';
      const media = objectAt(document, objectAt(document, content)[type]);
      if (objectAt(document, content)[type] === undefined) return [...faults, `${name} is ${type}`];
      if (media['schema'] === undefined) return faults;
      const base = refOf(answerRef) ?? `${pointer}/responses/${status}`;
      const schema = `${DOCUMENT_ID}${base}/content/${escapePointer(type)}/schema`;
      const validate = compiled.get(schema) ?? ajv.compile({ $ref: schema });
      compiled.set(schema, validate);
      if (validate(body)) return faults;
      return [...faults, `${name}: ${ajv.errorsText(validate.errors)}`];
    },
  };
}

/** Checks a value against the schema at a JSON pointer. Returns what is wrong, or undefined. */
export type SchemaJudge = (pointer: string, value: unknown) => string | undefined;

export function createSchemaJudge(document: JsonObject): SchemaJudge {
  const ajv = createAjv();
  ajv.addSchema({ ...document, $id: DOCUMENT_ID });
  const compiled = new Map<string, ValidateFunction>();
  return (pointer, value) => {
    const validate = compiled.get(pointer) ?? ajv.compile({ $ref: `${DOCUMENT_ID}${pointer}` });
    compiled.set(pointer, validate);
    return validate(value) ? undefined : ajv.errorsText(validate.errors);
  };
}

function createAjv(): Ajv2020 {
  // OpenAPI adds keywords of its own. Another test validates the document itself.
  const ajv = new Ajv2020({
    strict: false,
    validateSchema: false,
    allErrors: true,
    // Most schemas are used once, so compiling them takes longer than running them.
    inlineRefs: false,
    code: { optimize: false },
  });
  addFormats(ajv);
  return ajv;
}

function operationAt(
  document: JsonObject,
  method: string,
  path: string,
): { readonly operation: JsonObject; readonly pointer: string } | undefined {
  const [pathname = ''] = path.split('?');
  const paths = Object.entries(objectAt(document, document['paths']));
  const matching = paths.filter(([template, ofPath]) => {
    const pattern = new RegExp(`^${template.replaceAll(/\{\w+\}/g, '[^/]+')}$`);
    return pattern.test(pathname) && objectAt(document, ofPath)[method.toLowerCase()] !== undefined;
  });
  // A path without parameters wins over a pattern.
  const [best] = matching.toSorted(
    ([one], [other]) => one.split('{').length - other.split('{').length,
  );
  if (best === undefined) return undefined;
  const [template, ofPath] = best;
  return {
    operation: objectAt(document, objectAt(document, ofPath)[method.toLowerCase()]),
    pointer: `#/paths/${escapePointer(template)}/${method.toLowerCase()}`,
  };
}

/** Clients must accept new fields and values. This test is stricter: it refuses what the document does not list. */
function closeObjects(value: JsonObject): JsonObject {
  const closed: Record<string, JsonValue> = {};
  for (const [key, inner] of Object.entries(value)) closed[key] = close(inner);
  const words = value['x-extensible-enum'];
  if (words !== undefined) closed['enum'] = words;
  const describesObject = value['type'] === 'object' && value['properties'] !== undefined;
  return describesObject && value['additionalProperties'] === undefined
    ? { ...closed, additionalProperties: false }
    : closed;
}

function close(value: JsonValue): JsonValue {
  if (Array.isArray(value)) return (value as readonly JsonValue[]).map(close);
  return isJsonObject(value) ? closeObjects(value) : value;
}

function refOf(value: JsonValue): string | undefined {
  const ref = isJsonObject(value) ? value['$ref'] : undefined;
  return typeof ref === 'string' ? ref : undefined;
}

function escapePointer(part: string): string {
  return encodeURIComponent(part.replaceAll('~', '~0').replaceAll('/', '~1'));
}
