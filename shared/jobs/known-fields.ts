/**
 * Finds the fields of a payload that its schema doesn't read. The compiler lets a whole row pass
 * for `{ email }`, and the row's other fields must be neither stored nor sent to other services.
 *
 * We can't just store the schema's output, because the next run of the schema would transform it a
 * second time. Nor is every field that the output lacks unknown, because a transform may have
 * renamed it. Standard Schema lists no fields, so we run the schema on a proxy that notes what it
 * reads. Then we run it without the other fields, and only trust the result if the output is the
 * same (docs/internals/jobs.md).
 */
import { markHandled } from '../lib/async.ts';
import type { JsonValue } from '../lib/json.ts';
import type { StandardSchema } from '../lib/standard-schema.ts';
import { hasFields, toComparable } from '../lib/values.ts';
import { checkPayload, encodePayload, readPayload, toStored } from './payload.ts';
import type { NewPayload, PayloadRules, StoredPayload } from './payload.ts';

/** Instances can't nest deeper than this, because a getter may create a new one each time. */
const MAX_HIDDEN_DEPTH = 5;

/** A field's place in the payload's JSON, such as `['items', '0', 'price']`. */
export type FieldPath = readonly string[];
type Fields = Record<string, unknown>;

/** One object of a payload, and how the schema has used it. */
interface Watched {
  readonly path: FieldPath;
  /** The keys that the output lacks at the same place. */
  readonly missing: readonly string[];
  readonly hasOutput: boolean;
  /** A field is `copied` if it was only read after the object's keys were listed, as by a spread. */
  readonly reads: Map<string, 'by_name' | 'copied'>;
}

/** Returns a validated payload without the fields that its schema doesn't read. */
export async function dropUnknownFields(
  { type, schema }: PayloadRules,
  checked: NewPayload,
): Promise<NewPayload> {
  const unknown = await findUnknownFields(schema, checked);
  if (unknown.length === 0) return checked;
  const { payload_types: _types, ...rest } = checked;
  return { ...rest, ...toStored(encodePayload(type, withoutFields(checked, unknown))) };
}

/**
 * Returns the paths of the fields that the schema doesn't read. If we can't tell, a field counts as
 * read. The schema only runs if the output lacks a field of the payload, and then up to six times.
 *
 * @param checked the payload as stored, and in `value` the schema's output for it
 */
export async function findUnknownFields(
  schema: StandardSchema | undefined,
  checked: NewPayload,
): Promise<FieldPath[]> {
  if (schema === undefined || hasAllFields(readPayload(checked), checked.value)) return [];
  const expected = toComparable(checked.value);
  if (expected === undefined) return [];
  const before = readHidden(checked.value);
  const givesSameOutput = async (payload: unknown): Promise<boolean> => {
    const again = await checkPayload(schema, payload).catch(() => undefined);
    if (!again?.ok) return false;
    const [hidden, after] = [readHidden(again.value), readHidden(checked.value)];
    // A getter that reads the clock differs anyway, and says nothing about the fields.
    const differs = ([path, value]: [string, unknown]): boolean =>
      Object.is(after.get(path), value) && !Object.is(hidden.get(path), value);
    if ([...before].some(differs)) return false;
    const found = toComparable(again.value);
    if (found === undefined || found === expected) return found === expected;
    // Nor does a transform that reads the clock, which shows in one more run on the whole payload.
    const whole = await checkPayload(schema, readCopy(checked)).catch(() => undefined);
    const later = whole?.ok ? toComparable(whole.value) : undefined;
    return (
      later !== undefined &&
      agreeWhereStable(JSON.parse(expected), JSON.parse(found), JSON.parse(later))
    );
  };
  const objects: Watched[] = [];
  await givesSameOutput(watch(readCopy(checked), checked.value, [], objects));
  const select = (isUnknown: (object: Watched, key: string) => boolean) =>
    objects.flatMap((object) =>
      object.missing.filter((key) => isUnknown(object, key)).map((key) => [...object.path, key]),
    );
  const unread = select(isUnread);
  // Some schemas copy their whole input before they pick from it. Only the output shows what they
  // use, so this needs an output that we can compare in full.
  const unused = isData(checked.value) ? select(isUnused) : unread;
  for (const paths of unused.length > unread.length ? [unused, unread] : [unread])
    if (paths.length > 0 && (await givesSameOutput(withoutFields(checked, paths)))) return paths;
  return [];
}

/** Whether `other` equals `first` in each place in which `later` does. */
function agreeWhereStable(first: unknown, other: unknown, later: unknown): boolean {
  if (!hasFields(first) || !hasFields(later)) return first !== later || first === other;
  if (!hasFields(other)) return false;
  return Object.keys({ ...first, ...other }).every((key) =>
    agreeWhereStable(first[key], other[key], later[key]),
  );
}

/** Deserializes a payload, and leaves out the fields at `paths`. */
export function withoutFields(stored: StoredPayload, paths: readonly FieldPath[]): unknown {
  const copy = readCopy(stored);
  // Remember each `Set` and `Map` as a list, or many paths into one would take quadratic time.
  const lists = new Map<unknown, Fields>();
  const enter = (part: unknown, key: string): unknown => {
    if (!lists.has(part)) lists.set(part, toFields(part));
    return lists.get(part)?.[key];
  };
  for (const path of paths)
    Reflect.deleteProperty(path.slice(0, -1).reduce(enter, copy) as object, String(path.at(-1)));
  return copy;
}

/** Each run needs its own copy, because a schema may mutate its input. */
function readCopy({ payload, payload_types }: StoredPayload): unknown {
  return readPayload({ payload: JSON.parse(JSON.stringify(payload)) as JsonValue, payload_types });
}

/** An object that the schema never looked into is passed on whole, as by `z.unknown()`. */
function isUnread({ reads }: Watched, key: string): boolean {
  return reads.size > 0 && !reads.has(key);
}

function isUnused(object: Watched, key: string): boolean {
  return isUnread(object, key) || (object.hasOutput && object.reads.get(key) !== 'by_name');
}

function hasAllFields(input: unknown, output: unknown): boolean {
  if (input === output || !isContainer(input)) return true;
  const [given, made] = [toFields(input), toFields(output)];
  const isList = !isPlainObject(input);
  return Object.keys(given).every(
    (key) => (isList || Object.hasOwn(made, key)) && hasAllFields(given[key], made[key]),
  );
}

/** Puts each object of `input` behind a proxy that notes its reads, and adds it to `objects`. */
function watch(input: unknown, output: unknown, path: FieldPath, objects: Watched[]): unknown {
  if (!isContainer(input)) return input;
  const [given, made] = [toFields(input), toFields(output)];
  const keys = Object.keys(given);
  const reads: Watched['reads'] = new Map();
  if (isPlainObject(input)) {
    const missing = keys.filter((key) => !Object.hasOwn(made, key));
    objects.push({ path, missing, hasOutput: isPlainObject(output), reads });
  }
  for (const key of keys) given[key] = watch(given[key], made[key], [...path, key], objects);
  if (Array.isArray(input)) return input;
  if (input instanceof Set) return new Set(given as never);
  if (input instanceof Map) return new Map(given as never);
  let isListed = false;
  const note = (key: string | symbol): void => {
    if (typeof key === 'string' && !reads.has(key)) reads.set(key, isListed ? 'copied' : 'by_name');
  };
  return new Proxy(given, {
    get: (target, key): unknown => (note(key), Reflect.get(target, key)),
    has: (target, key) => (note(key), Reflect.has(target, key)),
    ownKeys: (target) => ((isListed = true), Reflect.ownKeys(target)),
  });
}

/**
 * Returns what the class instances in a value show through their fields and getters, by path. JSON
 * misses that, and a transform may keep its input in a private field, to read it later.
 */
function readHidden(output: unknown): Map<string, unknown> {
  const found = new Map<string, unknown>();
  const seen = new Set<unknown>();
  /** @param depth how many getters or instances have led here */
  const visit = (value: unknown, path: string, depth: number): void => {
    if (!hasFields(value) || ArrayBuffer.isView(value) || value instanceof Date) {
      if (depth > 0) found.set(path, toComparable(value));
      return;
    }
    if (seen.has(value)) return;
    seen.add(value);
    // An async getter may reject, and nobody else would handle that.
    if (value instanceof Promise) return void markHandled(value);
    const [fields, isInstance] = [toFields(value), !isContainer(value)];
    const inner = isInstance ? depth + 1 : depth;
    if (inner > MAX_HIDDEN_DEPTH) return;
    for (const key of [...Object.keys(fields), ...(isInstance ? listGetters(value) : [])]) {
      try {
        visit(fields[key], `${path}.${key}`, inner);
      } catch {
        found.set(`${path}.${key}`, 'threw');
      }
    }
  };
  visit(output, '', 0);
  return found;
}

/** Returns the names of the getters of an object and its classes. */
function listGetters(value: object): string[] {
  const parent = Reflect.getPrototypeOf(value);
  if (parent === null) return [];
  const own = Object.entries(Object.getOwnPropertyDescriptors(value));
  return [...own.flatMap(([key, field]) => ('get' in field ? key : [])), ...listGetters(parent)];
}

/** Whether JSON shows all of a value. A function or a class instance may hide data. */
function isData(value: unknown): boolean {
  if (isContainer(value)) return Object.values(toFields(value)).every(isData);
  if (!hasFields(value)) return typeof value !== 'function';
  return 'toJSON' in value || ArrayBuffer.isView(value);
}

/** Returns a value's fields by the keys that they have in JSON, where a `Set` or a `Map` is a list. */
function toFields(value: unknown): Fields {
  if (value instanceof Set || value instanceof Map) return [...value] as never;
  return hasFields(value) ? value : {};
}

function isContainer(value: unknown): boolean {
  return (
    isPlainObject(value) || Array.isArray(value) || value instanceof Set || value instanceof Map
  );
}

function isPlainObject(value: unknown): boolean {
  // Don't compare with `Object.prototype`, because each realm has its own, for example under Jest.
  return (
    hasFields(value) && Reflect.getPrototypeOf(Reflect.getPrototypeOf(value) ?? value) === null
  );
}
