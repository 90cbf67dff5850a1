/**
 * Finds the defaults that a schema adds to a payload (docs/internals/jobs.md). Loaded lazily, the first time a schema changes a
 * payload.
 */
import type { FieldProblem } from '../lib/errors.ts';
import { formatJsonPath, valueAt } from '../lib/json.ts';
import type { JsonPath, JsonValue } from '../lib/json.ts';
import { decode, encode, toComparable } from '../lib/values.ts';
import { webClock } from '../lib/web-ports.ts';
import type { PayloadDefault } from './options.ts';

interface SchemaRun {
  /** The schema's output. */
  readonly value: unknown;
  /** Returns a new copy of the input. */
  readonly copy: () => unknown;
  /** Runs the schema on `input`. Returns the output as JSON, or undefined if the input is invalid. */
  readonly runAgain: (input: unknown) => Promise<string | undefined>;
  /** Creates the error to throw if a field's value would change between attempts. */
  readonly reject: (problem: FieldProblem) => Error;
  /** The payload's path within the request, for error messages. */
  readonly inside: JsonPath;
}

/** A default before serialization, so its value may be a non-JSON type such as `Date`. */
type Default = Pick<PayloadDefault, 'path'> & { readonly value: unknown };
type Fields = Record<string, unknown>;

/** Limits how many field names we test individually. Each test runs the schema, and a record can have any number of keys. */
const MAX_DEFAULT_NAMES = 100;

/** Returns the payload with its defaults filled in, or undefined if no defaults need to be stored. */
export async function findDefaults({
  value,
  copy,
  runAgain,
  inside,
  reject,
}: SchemaRun): Promise<{ payload: unknown; defaults: PayloadDefault[] } | undefined> {
  const [first = 'null', types] = encode(value, 'payload', 'ignore');
  const probe = copy();
  const found = new Set<Default>();
  if (!offerNewFields(probe, decode(JSON.parse(first), types), [], found)) return undefined;
  await runAgain(probe);
  const runWith = (defaults: readonly Default[]) =>
    runAgain(structuredClone(withDefaults(copy(), defaults)));
  const all = [...found];
  const stored = (defaults: Default[]) => ({
    payload: withDefaults(copy(), defaults),
    // `encode` escapes the characters that `jsonb` can't store. The payload is escaped that way too, and the two must match
    // because the database compares them.
    defaults: JSON.parse(encode(defaults.map(toJsonDefault))[0] as string) as PayloadDefault[],
  });
  if (all.length > 0 && (await runWith(all)) === first) return stored(all);

  // Find out which defaults the schema accepts as input, and store only those. For example,
  // `z.string().transform(Number).default(0)` would reject its own default.
  // We store a default even if it was the same in every run. It may read the clock, and have returned the same value by chance.
  const valid: Default[] = [];
  for (const name of [...new Set(all.map(({ path }) => path.at(-1)))].slice(0, MAX_DEFAULT_NAMES)) {
    let named = all.filter(({ path }) => path.at(-1) === name);
    let result = await runWith(named);
    // A schema that parses text into a date rejects a `Date` as input, so try the JSON form of the default.
    if (result === undefined && encode(named)[1] !== undefined)
      result = await runWith((named = named.map(toJsonDefault)));
    const output: unknown = JSON.parse(result ?? 'null');
    for (const one of named) {
      const time = valueAt(value, one.path);
      if (JSON.stringify(valueAt(output, one.path)) === toComparable(one.value)) valid.push(one);
      else if (time instanceof Date && Math.abs(time.getTime() - webClock.now()) < 60_000) {
        throw reject({
          path: formatJsonPath([...inside, ...one.path]),
          message: 'its default must be a valid input, as with z.date()',
        });
      }
    }
  }
  if (valid.length > 0 && (await runWith(valid)) === first) return stored(valid);
  const second = await runAgain(copy());
  // We found no defaults that reproduce the output, but every attempt must still get the same payload. So accept the schema only
  // if it returns the same output twice in a row. A schema that reads today's date, say, can differ between the first two runs by
  // bad luck, so allow a third run.
  if (second === first || second === (await runAgain(copy()))) return undefined;
  throw reject({
    path: formatJsonPath(inside),
    message:
      'its schema returns a different value each time; generate the value in a default or a step',
  });
}

/**
 * Helps to find out which of the output's new fields are defaults. The other new fields come from a transform, and we don't store
 * those, because they may be large or secret.
 *
 * A schema tries to read a field before it applies that field's default. So we take `probe`, a copy of the input, and add a
 * getter for each field that only the output has. When the caller runs the schema on `probe`, each getter that gets called adds
 * its field to `found`.
 *
 * @returns true if the output contains a value that isn't in the input
 */
function offerNewFields(
  probe: unknown,
  output: unknown,
  parent: readonly string[],
  found: Set<Default>,
): boolean {
  if (!isContainer(probe) || !isContainer(output))
    return toComparable(probe) !== toComparable(output);
  let differs = false;
  for (const [key, value] of Object.entries(output)) {
    const field = { path: [...parent, key], value };
    if (Object.hasOwn(probe, key)) {
      differs = offerNewFields(probe[key], value, field.path, found) || differs;
      continue;
    }
    differs = true;
    if (Array.isArray(probe)) continue;
    const get = () => {
      found.add(field);
      return structuredClone(value);
    };
    Object.defineProperty(probe, key, { enumerable: true, get, set: () => {} });
  }
  return differs;
}

function withDefaults(payload: unknown, defaults: readonly Default[]): unknown {
  for (const { path, value } of defaults) {
    (valueAt(payload, path.slice(0, -1)) as Fields)[String(path.at(-1))] = value;
  }
  return payload;
}

/** Returns true for objects and arrays, which we search for defaults. We don't search a `Map` or a `Set`. */
function isContainer(value: unknown): value is Fields {
  return Array.isArray(value) || Object.prototype.toString.call(value) === '[object Object]';
}

function toJsonDefault({ path, value }: Default): PayloadDefault {
  return { path, value: JSON.parse(toComparable(value) ?? 'null') as JsonValue };
}
