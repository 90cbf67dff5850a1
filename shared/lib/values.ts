/**
 * Values that JSON has no form for: `Date`, `BigInt`, `Uint8Array`, `Set`, `Map` and `Error`.
 *
 * Each is stored as readable JSON. Type annotations are stored beside that JSON, never inside it. So no JSON from
 * outside, such as the body of a webhook, can turn into another type (docs/guides/serialization.md).
 *
 *     value        { at: new Date(0), ids: new Set([7n]), name: 'Ada' }
 *     JSON         { "at": "1970-01-01T00:00:00.000Z", "ids": ["7"], "name": "Ada" }
 *     annotations  { "at": "Date", "ids": ["Set", { "0": "BigInt" }] }
 *
 * `jsonb` holds neither U+0000 nor half of a surrogate pair. If any string or key has one, each is stored as U+FFFD followed
 * by its four hex digits, and so is U+FFFD itself. The whole value is then annotated as `Escaped`.
 *
 * Plain JSON has no annotations. Payloads, results, steps and signals all go through `encode` and `decode`.
 */
import type { JsonValue } from './json.ts';

type TypeName = 'Date' | 'BigInt' | 'Uint8Array' | 'Set' | 'Map' | 'Error';

/** The annotations of a value. They have its shape, and leave out what is plain JSON. The JSON of a `Map` is a list of pairs. */
export type TypeAnnotations =
  | TypeName
  | 'Escaped'
  | readonly ['Set' | 'Map' | 'Escaped', TypeAnnotations]
  | { readonly [keyOrIndex: string]: TypeAnnotations };

/**
 * The type of a value after it is stored and read back. `Date`, `bigint`, `Map`, `Set` and `Uint8Array` are preserved, a `Buffer`
 * becomes a `Uint8Array`, and an error becomes a plain `Error`. Everything else follows the rules of JSON: a class instance loses its
 * methods, and `undefined` in an array becomes `null`. Using a value that can't be stored, such as a `Response`, is a type error.
 */
export type Stored<Value> = Value extends string | number | boolean | bigint
  ? Value
  : Value extends Date
    ? Date
    : Value extends Uint8Array
      ? Uint8Array<ArrayBuffer>
      : Value extends ReadonlyMap<infer Key, infer Item>
        ? Map<StoredItem<Key>, StoredItem<Item>>
        : Value extends ReadonlySet<infer Item>
          ? Set<StoredItem<Item>>
          : [Value, 'stack'] extends [Error, keyof Value]
            ? Error
            : Value extends { toJSON(): infer Json }
              ? Stored<Json>
              : Value extends readonly (infer Item)[]
                ? StoredItem<Item>[]
                : Value extends symbol | ((...args: never[]) => unknown)
                  ? undefined
                  : Value extends Opaque
                    ? NotStorable
                    : Value extends object
                      ? { [Key in keyof Value]: Stored<Value[Key]> }
                      : Value;

/** Objects whose content JSON cannot see. `arrayBuffer` finds a `Blob`, `Request` or `Response` of any runtime. */
type Opaque =
  | RegExp
  | ArrayBuffer
  | ArrayBufferView
  | PromiseLike<unknown>
  | WeakMap<object, unknown>
  | WeakSet<object>
  | { arrayBuffer(): unknown }
  | { getReader(): unknown }
  | { getSetCookie(): unknown }
  | URLSearchParams
  | FormData;

/**
 * `unknown`, or a type that nothing fits if the first four levels of `Value` hold something that cannot be stored. A plain
 * conditional type would also reject each generic `Value`. For those, the compiler ignores a branch with `any`.
 */
export type IfStorable<Value> = ({ yes: unknown } & Record<
  string,
  NotStorable
>)[true extends HasOpaque<Value> ? any : 'yes']; // oxlint-disable-line typescript/no-explicit-any -- only `any` lets generic values through

type NotStorable = { 'This cannot be stored: return its data instead': never };

type HasOpaque<Value, Depth extends 0[] = []> = unknown extends Value
  ? false
  : Depth['length'] extends 4
    ? false
    : Value extends string | number | Uint8Array | Error | { toJSON(): unknown }
      ? false
      : Value extends Opaque
        ? true
        : Value extends Iterable<infer Item>
          ? HasOpaque<Item, [...Depth, 0]>
          : Value extends object
            ? { [Key in keyof Value]: HasOpaque<Value[Key], [...Depth, 0]> }[keyof Value]
            : false;

/** What to do with an `Opaque` value. `ignore` writes it as JSON does, and escapes no string: it is for uses without annotations. */
export type OnOpaque = 'reject' | 'ignore';

/** Like `Stored`, for places where a value can't be omitted, such as an array. */
export type StoredItem<Item> = Item extends void | symbol | ((...args: never[]) => unknown)
  ? null
  : Stored<Item>;

/** The JSON of a `Stored` value, for a reader that ignores the annotations. */
export type JsonForm<Value> = Value extends JsonValue
  ? Value
  : Value extends Date | bigint | Uint8Array
    ? string
    : Value extends ReadonlyMap<infer Key, infer Item>
      ? [JsonForm<Key>, JsonForm<Item>][]
      : Value extends ReadonlySet<infer Item> | readonly (infer Item)[]
        ? JsonForm<Item>[]
        : Value extends object
          ? { [Key in keyof Value]: JsonForm<Value[Key]> }
          : Value;

type Fields = Record<string, unknown>;

/** At most 1,000 digits, because the time to read a number grows faster than its length. */
const INTEGER = /^-?\d{1,1000}$/;
/** A time without an offset would differ from host to host. */
const INSTANT = /^[-+\d]+T[\d:.]+(?:Z|[-+]\d\d:\d\d)$/;

const MAX_ERROR_FIELDS_CHARS = 8192;
const MAX_CAUSES = 5;

class Unstorable extends TypeError {}

/**
 * Writes a value as JSON text and its type annotations. Without annotations, the text is that of `JSON.stringify`, so it is
 * undefined for `undefined` or a function.
 *
 * @param name begins the path in an error
 * @throws {Unstorable} with the path of a cycle, of an `Opaque` value, or of a BigInt with more than 1,000 digits. Also what a getter or `toJSON` throws
 * @example encode({ at: new Date(0) }) // ['{"at":"1970-01-01T00:00:00.000Z"}', { at: 'Date' }]
 */
export function encode(
  value: unknown,
  name = '$',
  onOpaque: OnOpaque = 'reject',
): [text: string | undefined, types: TypeAnnotations | undefined] {
  const types = findTypes(value, [name], [], onOpaque);
  const text = JSON.stringify(value, types === undefined ? undefined : toJson) as
    string | undefined;
  if (onOpaque === 'ignore' || text === undefined || fitsJsonb(text)) return [text, types];
  return [
    escape(text),
    types ? ['Escaped', JSON.parse(escape(JSON.stringify(types))) as TypeAnnotations] : 'Escaped',
  ];
}

/** @param text from `JSON.stringify`, which escapes a surrogate only if it is alone */
export function fitsJsonb(text: string): boolean {
  return !text.includes('\\u') || !/\\u(?:0000|d)/.test(text.replaceAll('\\\\', ''));
}

function escape(text: string): string {
  // An escaped backslash matches too, so that the "u" after it is not taken for an escape.
  return text.replaceAll(/\\\\|\\u(?=0000|d)|\ufffd/g, (found) =>
    found === '\\u' ? '\ufffd' : found === '\ufffd' ? '\ufffdfffd' : found,
  );
}

/** The JSON of a value, without its type annotations. Undefined: the value has no such form. */
export function toComparable(value: unknown): string | undefined {
  try {
    return encode(value, '$', 'ignore')[0];
  } catch {
    return undefined;
  }
}

/** A payload in a request of the HTTP API. */
export interface PayloadFields {
  readonly payload: JsonValue;
  readonly payload_types?: TypeAnnotations | undefined;
}

/** `encode` for a request of the client. */
export function encodeFields(payload: unknown): PayloadFields {
  const [text = 'null', types] = encode(payload, 'payload');
  return { payload: JSON.parse(text) as JsonValue, payload_types: types };
}

/** Says where `encode` has failed, for the end of a sentence. Other errors give no text, because they may quote the value. */
export function explainUnstorable(error: unknown): string {
  return error instanceof Unstorable
    ? `: ${JSON.stringify(error.message).slice(1, -1).slice(-120)}`
    : '';
}

function findTypes(
  given: unknown,
  path: string[],
  parents: unknown[],
  onOpaque: OnOpaque,
): TypeAnnotations | undefined {
  if (typeof given !== 'bigint' && !hasFields(given)) return undefined;
  const { toJSON } = given as Fields;
  const value: unknown =
    typeof toJSON === 'function' && !typeOf(given) ? toJSON.call(given) : given;
  const type = typeOf(value);
  if (type === 'BigInt' && !INTEGER.test(String(value)))
    throw new Unstorable(`${path.join('.')} has more than 1000 digits`);
  if (type && type !== 'Set' && type !== 'Map') return type;
  if (!hasFields(value)) return undefined;
  if (parents.includes(given)) throw new Unstorable(`${path.join('.')} contains itself`);
  const fields = (type ? [...(value as unknown as Set<unknown>)] : value) as Fields;
  let inner: Record<string, TypeAnnotations> | undefined;
  const keys = Object.keys(fields);
  if (onOpaque === 'reject' && (keys.length === 0 || ArrayBuffer.isView(fields))) {
    const tag = Object.prototype.toString.call(fields).slice(8, -1);
    if (!/^(?:Object|Array|Number|String|Boolean)$/.test(tag))
      throw new Unstorable(`${path.join('.')} has the type ${tag}; store its data instead`);
  }
  parents.push(given);
  for (const key of keys) {
    path.push(key);
    const found = findTypes(fields[key], path, parents, onOpaque);
    path.pop();
    // Without a prototype, `__proto__` is a key like any other.
    if (found) (inner ??= Object.create(null) as Record<string, TypeAnnotations>)[key] = found;
  }
  parents.pop();
  return type && inner ? [type, inner] : (type ?? inner);
}

/** Reads the tag, because `instanceof` fails for values from another realm, such as under Jest. An invalid date has no type. */
function typeOf(value: unknown): TypeName | undefined {
  if (typeof value !== 'object') return typeof value === 'bigint' ? 'BigInt' : undefined;
  if (value instanceof Error) return 'Error';
  const tag = Object.prototype.toString.call(value);
  if (tag === '[object Object]' || (tag === '[object Date]' && Number.isNaN(Number(value))))
    return undefined;
  return / (Date|Uint8Array|Set|Map|Error)]/.exec(tag)?.[1] as TypeName | undefined;
}

/** @param converted what `toJSON` has returned. That of a `Buffer` is of no use */
function toJson(this: Fields, key: string, converted: unknown): unknown {
  const value = typeOf(this[key]) ? this[key] : converted;
  const type = typeOf(value);
  if (type === 'Date') return new Date(value as Date).toJSON();
  if (type === 'Error') return errorToJson(value as Error);
  if (type === 'BigInt') return String(value);
  if (type === 'Uint8Array')
    return btoa(Array.from(value as Uint8Array, (byte) => String.fromCharCode(byte)).join(''));
  return type ? [...(value as Set<unknown>)] : value;
}

/** The stack is left out, because a result may reach a browser. */
function errorToJson(error: Error, parents: unknown[] = []): Fields {
  const { name, message, cause, errors } = error as AggregateError;
  const json: Fields = { name, message, ...readErrorFields(error) };
  const chain = [...parents, error];
  const isNew = (inner: unknown): inner is Error =>
    typeOf(inner) === 'Error' && !chain.includes(inner) && parents.length < MAX_CAUSES;
  if (isNew(cause)) json['cause'] = errorToJson(cause, chain);
  if (Array.isArray(errors) && errors.every(isNew))
    json['errors'] = errors.map((inner) => errorToJson(inner, chain));
  return json;
}

/** The fields of an error that are plain data, as far as they fit into 8,192 characters of JSON. */
export function readErrorFields(error: object): object {
  let fields = {};
  for (const key of ['code', ...Object.keys(error), 'cause']) {
    if (['name', 'message', 'stack', 'failureClass'].includes(key)) continue;
    try {
      const text = JSON.stringify({ ...fields, [key]: (error as Fields)[key] }, plainData);
      if (text.length <= MAX_ERROR_FIELDS_CHARS) fields = JSON.parse(text) as object;
    } catch {
      // The field is not JSON, so it is left out.
    }
  }
  return fields;
}

/** Leaves out instances of classes, such as the request of an HTTP client with its credentials. */
function plainData(this: Record<string, unknown>, key: string, value: unknown): unknown {
  const original = this[key];
  const kinds: unknown[] = [Object, Array, Date, undefined];
  return typeof original !== 'object' || kinds.includes(original?.constructor) ? value : undefined;
}

/**
 * Gives JSON its types back, and leaves `json` as it is. Type annotations may come from anyone who can add a job. So this
 * never throws: it ignores a type annotation that is unknown, names no field, or does not fit its value.
 *
 * @example decode({ total: '12' }, { total: 'BigInt' }) // { total: 12n }
 */
export function decode(json: unknown, types: unknown): unknown {
  if (!types) return json;
  const [type, inner] = (Array.isArray(types) ? types : [types, types]) as unknown[];
  if (type === 'Escaped') {
    const both = JSON.stringify([json, inner !== type && inner]);
    return decode(
      ...(JSON.parse(both.replaceAll(/\ufffd(?=[\da-f]{4})/g, '\\u')) as [unknown, unknown]),
    );
  }
  if (typeof json === 'string') {
    if (type === 'BigInt' && INTEGER.test(json)) return BigInt(json);
    if (type === 'Date' && INSTANT.test(json) && !Number.isNaN(Date.parse(json)))
      return new Date(json);
    try {
      if (type === 'Uint8Array') return Uint8Array.from(atob(json), (char) => char.charCodeAt(0));
    } catch {
      // It is not base64.
    }
  }
  if (!hasFields(json)) return json;
  const value = (Array.isArray(json) ? [...(json as JsonValue[])] : { ...json }) as Fields;
  if (
    type === 'Error' &&
    typeof value['name'] === 'string' &&
    typeof value['message'] === 'string'
  ) {
    if (value['cause']) value['cause'] = decode(value['cause'], type);
    if (Array.isArray(value['errors']))
      value['errors'] = value['errors'].map((one) => decode(one, type));
    return Object.defineProperties(
      new Error(value['message']),
      Object.getOwnPropertyDescriptors(value),
    );
  }
  // Only own fields are set, so `__proto__` never reaches a prototype.
  if (hasFields(inner))
    for (const key of Object.keys(value))
      if (Object.hasOwn(inner, key)) value[key] = decode(value[key], inner[key]);
  if (!Array.isArray(value)) return value;
  if (type === 'Map' && value.every((pair) => Array.isArray(pair) && pair.length === 2))
    return new Map(value as [unknown, unknown][]);
  return type === 'Set' ? new Set(value) : value;
}

/** Whether a value is an object or an array. */
export function hasFields(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null;
}
