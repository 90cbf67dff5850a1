/**
 * Turns what a person has typed into a result that its JSON Schema describes. The server checks the
 * schema's rules. Here we only convert each text, so that nobody has to write JSON.
 *
 * A form's state is one text per field, so that it can be a draft. A list's text has the keys of
 * its items, which stay the same when an earlier item is removed.
 */
import { LeaseholdApiError } from '../../../../shared/client/connection.ts';
import { isJsonObject, type JsonObject, type JsonValue } from '../../../../shared/lib/json.ts';
import { describe, findLengthProblem, Problem } from '../problem.ts';
import { readJson } from './format.ts';
import { MAX_RESULT_CHARS } from './result.ts';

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

/** The key of a result that is a single text or choice. */
export const WHOLE = toKey([]);

export function getItems(texts: Texts, path: Path): string[] {
  return texts[toKey(path)]?.match(/\d+/g) ?? [];
}

/** Thrown with everything that is wrong with a form, so that a person can fix it in one go. */
class FormProblem extends Problem {
  readonly fields: Texts;

  constructor(fields: Texts) {
    super(Object.values(fields).join(' '));
    this.fields = fields;
  }
}

/**
 * Returns the result, or undefined if there is none.
 *
 * @throws {Problem} if fields are missing, or can't be converted
 */
export function readForm(schema: JsonObject, texts: Texts): JsonValue | undefined {
  const problems: Record<string, string> = {};
  const value = texts[USES_JSON]
    ? readText({ kind: 'json', schema, isNullable: false }, texts, JSON_TEXT, problems)
    : readValue(schema, { texts, problems }, [], true);
  if (Object.keys(problems).length > 0) throw new FormProblem(problems);
  return value;
}

/** Returns what the fields hold so far as JSON, with null for what is required and missing. */
export function toJsonText(schema: JsonObject, texts: Texts): string {
  const value = readValue(schema, { texts, problems: {} }, [], true) ?? null;
  return value === null ? '' : JSON.stringify(value, null, 2);
}

interface Reading {
  readonly texts: Texts;
  /** Collects what is wrong, by the key of its field. */
  readonly problems: Record<string, string>;
}

function readValue(
  schema: JsonValue | undefined,
  reading: Reading,
  path: Path,
  isRequired: boolean,
): JsonValue | undefined {
  const { texts, problems } = reading;
  const shape = getShape(schema);
  const key = toKey(path);
  if (isEmpty(shape, texts, path)) {
    if (!isRequired) return undefined;
    if (shape.isNullable) return null;
    if (shape.kind !== 'object' && shape.kind !== 'list') {
      problems[key] = shape.kind === 'choice' ? 'Choose one.' : 'This field is required.';
      return null;
    }
  }
  if (shape.kind === 'list')
    return getItems(texts, path).map(
      (item) => readValue(shape.item, reading, [...path, item], true) ?? null,
    );
  if (shape.kind === 'object')
    return Object.fromEntries(
      Object.entries(shape.fields).flatMap(([name, field]) => {
        const value = readValue(field, reading, [...path, name], shape.required.includes(name));
        return value === undefined ? [] : [[name, value]];
      }),
    );
  return readText(shape, texts, key, problems);
}

/** A text that can't be converted is returned as it is, so that `toJsonText` doesn't lose it. */
function readText(
  { kind, schema }: Shape,
  texts: Texts,
  key: string,
  problems: Reading['problems'],
): JsonValue {
  const text = texts[key] ?? '';
  const refuse = (problem: string): string => {
    problems[key] = problem;
    return text;
  };
  const tooLong = findLengthProblem('This field', text, MAX_RESULT_CHARS);
  if (tooLong) return refuse(tooLong);
  if (kind === 'text' || kind === 'date') return text;
  // The input gives a time in the viewer's zone, or nothing.
  if (kind === 'time') return new Date(text).toISOString();
  const { value = null, problem } = readJson(text);
  if ([schema['type']].flat().includes('integer') && kind === 'number' && !Number.isInteger(value))
    return refuse('Enter a whole number, such as 1200.');
  if (kind === 'number' && typeof value !== 'number')
    return refuse(
      Number.isNaN(Number(text)) ? 'Enter a number, such as 12.5.' : 'Write it as in 0.5 or 1200.',
    );
  return problem ? refuse(problem) : value;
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
  /** The texts that were refused. An objection to a field ends when the person edits it. */
  readonly texts?: Texts;
}

/** Puts each of the server's objections, or our own, beside its field. */
export function describeRefusal(
  schema: JsonObject | undefined,
  texts: Texts,
  error: unknown,
): Refusal {
  if (error instanceof FormProblem) return { fields: error.fields, what: '', texts };
  const problems = error instanceof LeaseholdApiError ? error.problems : [];
  if (!schema || problems.length === 0) return { fields: {}, what: describe(error).what };
  if (texts[USES_JSON]) return { fields: { [JSON_TEXT]: describe(error).what }, what: '', texts };
  const fields: Record<string, string> = {};
  for (const { path, message } of problems) {
    const rest = path.replaceAll(/\[(\d+)\]/g, '.$1').replace(/^(?:result|payload)\.?/, '');
    const key = toKey(findField(schema, texts, [], rest));
    fields[key] = `${fields[key] ?? ''} ${message.replace(/[^.!?]$/, '$&.')}`.trim();
  }
  return { fields, what: '', texts };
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
