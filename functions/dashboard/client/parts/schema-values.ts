/**
 * Turns what a person has typed into a result that its JSON Schema describes. The server checks the
 * schema's rules. Here we only convert each text, so that nobody has to write JSON.
 *
 * A form's state is one text per field, so that it can be a draft. A list's text has the keys of its
 * items, which stay the same when an earlier item is removed.
 */
import { LeaseholdApiError } from '../../../../shared/client/connection.ts';
import { isJsonObject, type JsonObject, type JsonValue } from '../../../../shared/lib/json.ts';
import { describe, Problem } from '../problem.ts';
import { readJson } from './format.ts';

export type Texts = Readonly<Record<string, string>>;
export type Path = readonly string[];

/** The texts of a person who writes the whole result as JSON, and of the choice to do so. */
export const JSON_TEXT = 'json';
export const USES_JSON = 'uses json';

export type Shape = { readonly schema: JsonObject; readonly isNullable: boolean } & (
  | { readonly kind: 'text' | 'number' | 'date' | 'time' | 'json' }
  | { readonly kind: 'choice'; readonly values: readonly JsonValue[] }
  | { readonly kind: 'list'; readonly item: JsonValue }
  | { readonly kind: 'object'; readonly fields: JsonObject; readonly required: readonly unknown[] }
);

/** Decides which input a schema gets. What no input can express is written as JSON. */
export function getShape(given: JsonValue | undefined): Shape {
  const whole = given && isJsonObject(given) ? given : {};
  const { anyOf, oneOf, ...own } = whole;
  const all = [anyOf ?? oneOf ?? {}].flat().filter((one) => isJsonObject(one));
  const others = all.filter(({ type }) => type !== 'null');
  const schema = others.length === 1 ? { ...others[0], ...own } : whole;
  const types = [schema['type']].flat();
  const base = { schema, isNullable: others.length < all.length || types.includes('null') };
  const lists = (others.length > 1 ? others : [schema]).map((one) =>
    'const' in one ? [one['const']] : one['enum'],
  );
  if (lists.every((list) => Array.isArray(list)))
    return { ...base, kind: 'choice', values: lists.flat() };
  const [type, ...more] = types.filter((one) => one !== 'null');
  const { format, items, prefixItems, properties: fields, required } = schema;
  if (more.length > 0) return { ...base, kind: 'json' };
  if (type === 'boolean') return { ...base, kind: 'choice', values: [true, false] };
  if (type === 'number' || type === 'integer') return { ...base, kind: 'number' };
  if (type === 'string')
    return { ...base, kind: format === 'date' ? 'date' : format === 'date-time' ? 'time' : 'text' };
  if (type === 'array' && items && !prefixItems) return { ...base, kind: 'list', item: items };
  if (type === 'object' && fields && isJsonObject(fields) && Object.keys(fields).length > 0)
    return { ...base, kind: 'object', fields, required: Array.isArray(required) ? required : [] };
  return { ...base, kind: 'json' };
}

/** Names a field's text. A property's name may have dots. */
export function toKey(path: Path): string {
  return JSON.stringify(path);
}

export function getItems(texts: Texts, path: Path): string[] {
  return texts[toKey(path)]?.match(/\d+/g) ?? [];
}

/**
 * Returns the result, or undefined if there is none.
 *
 * @throws {Problem} for the first field that is missing, or can't be converted
 */
export function readForm(schema: JsonObject, texts: Texts): JsonValue | undefined {
  if (!texts[USES_JSON]) return readValue(schema, texts, [], true);
  const { value, problem } = readJson(texts[JSON_TEXT] ?? '');
  if (problem) throw new Problem(problem, JSON_TEXT);
  return value;
}

function readValue(
  schema: JsonValue | undefined,
  texts: Texts,
  path: Path,
  isRequired: boolean,
): JsonValue | undefined {
  const shape = getShape(schema);
  const key = toKey(path);
  if (isEmpty(shape, texts, path)) {
    if (!isRequired) return undefined;
    if (shape.isNullable) return null;
    if (shape.kind !== 'object' && shape.kind !== 'list')
      throw new Problem(shape.kind === 'choice' ? 'Choose one.' : 'This field is required.', key);
  }
  if (shape.kind === 'list')
    return getItems(texts, path).map(
      (item) => readValue(shape.item, texts, [...path, item], true) ?? null,
    );
  if (shape.kind === 'object')
    return Object.fromEntries(
      Object.entries(shape.fields).flatMap(([name, field]) => {
        const value = readValue(field, texts, [...path, name], shape.required.includes(name));
        return value === undefined ? [] : [[name, value]];
      }),
    );
  const text = texts[key] ?? '';
  if (shape.kind === 'text' || shape.kind === 'date') return text;
  // The input gives a time in the viewer's zone, or nothing.
  if (shape.kind === 'time') return new Date(text).toISOString();
  const { value, problem } = readJson(text);
  if (shape.kind === 'number' && typeof value !== 'number')
    throw new Problem(
      Number.isNaN(Number(text)) ? 'Enter a number, such as 12.5.' : 'Write it as in 0.5 or 1200.',
      key,
    );
  if (problem) throw new Problem(problem, key);
  return value;
}

function isEmpty(shape: Shape, texts: Texts, path: Path): boolean {
  if (shape.kind !== 'object') return (texts[toKey(path)] ?? '').trim() === '';
  return Object.entries(shape.fields).every(([name, field]) =>
    isEmpty(getShape(field), texts, [...path, name]),
  );
}

/** What is wrong with a result: by the key of its field, and apart from that. */
export interface Refusal {
  readonly fields: Texts;
  readonly what: string;
}

/** Puts each of the server's objections, or our own, beside its field. */
export function describeRefusal(schema: JsonObject, texts: Texts, error: unknown): Refusal {
  if (error instanceof Problem && error.field)
    return { fields: { [error.field]: error.message }, what: '' };
  const problems = error instanceof LeaseholdApiError ? error.problems : [];
  if (problems.length === 0) return { fields: {}, what: describe(error).what };
  if (texts[USES_JSON]) return { fields: { [JSON_TEXT]: describe(error).what }, what: '' };
  const fields: Record<string, string> = {};
  for (const { path, message } of problems) {
    const rest = path.replaceAll(/\[(\d+)\]/g, '.$1').replace(/^result\.?/, '');
    const key = toKey(findField(schema, texts, [], rest));
    fields[key] = `${fields[key] ?? ''} ${message.replace(/[^.!?]$/, '$&.')}`.trim();
  }
  return { fields, what: '' };
}

/** Follows the server's path, such as `lines.0.sku`, as far as the form has fields. */
function findField(schema: JsonValue | undefined, texts: Texts, path: Path, rest: string): Path {
  const shape = getShape(schema);
  const inner: (readonly [name: string, part: string, schema: JsonValue | undefined])[] =
    shape.kind === 'list'
      ? getItems(texts, path).map((item, at) => [String(at), item, shape.item])
      : Object.entries(shape.kind === 'object' ? shape.fields : {}).map(([name, field]) => [
          name,
          name,
          field,
        ]);
  const found = inner.find(([name]) => `${rest}.`.startsWith(`${name}.`));
  if (!found) return path;
  const [name, part, field] = found;
  return findField(field, texts, [...path, part], rest.slice(name.length + 1));
}
