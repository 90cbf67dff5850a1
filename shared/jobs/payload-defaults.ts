/** Finds the defaults that a schema adds to a payload (docs/internals/jobs.md). This loads when a schema first changes a payload. */
import type { FieldProblem } from '../lib/errors.ts';
import { formatJsonPath, valueAt } from '../lib/json.ts';
import type { JsonPath, JsonValue } from '../lib/json.ts';
import { decode, encode, toComparable } from '../lib/values.ts';
import { webClock } from '../lib/web-ports.ts';
import type { PayloadDefault } from './options.ts';

interface SchemaRun {
  /** What the schema has returned. */
  readonly value: unknown;
  /** Returns a new copy of the input. */
  readonly copy: () => unknown;
  /** Returns the JSON of the schema's output, or undefined if the input does not fit. */
  readonly runAgain: (input: unknown) => Promise<string | undefined>;
  /** Creates the error for a field that would differ in each attempt. */
  readonly reject: (problem: FieldProblem) => Error;
  /** The path of the payload in the request. */
  readonly inside: JsonPath;
}

/** A default as the schema returns it, so its value need not be JSON. */
type Default = Pick<PayloadDefault, 'path'> & { readonly value: unknown };
type Fields = Record<string, unknown>;

/** Each name costs a run of the schema, and a record may have any number of names. */
const MAX_DEFAULT_NAMES = 100;

/** Returns the payload with its defaults, or undefined if it needs none. */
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
    // The database compares these with the stored payload, so they need the same escapes for what `jsonb` cannot hold.
    defaults: JSON.parse(encode(defaults.map(toJsonDefault))[0] as string) as PayloadDefault[],
  });
  if (all.length > 0 && (await runWith(all)) === first) return stored(all);

  // A constant default need not be a valid input, as in `z.string().transform(Number).default(0)`. Then store the valid ones.
  // Two runs can't tell which are constant, because both may read the same time.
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
  // No default explains the output, so the schema must be deterministic. The time may have changed between two runs, so a
  // third one decides.
  if (second === first || second === (await runAgain(copy()))) return undefined;
  throw reject({
    path: formatJsonPath(inside),
    message:
      'its schema returns a different value each time; generate the value in a default or a step',
  });
}

/**
 * Adds a getter to `probe` for each field that only the output has. A field that the schema then reads is a default, and goes
 * into `found`. The others come from a transform, and are not stored: they may be large or secret.
 *
 * @returns whether the output has a value that the input lacks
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

/** Defaults are looked for in objects and arrays, but not in a `Map` or a `Set`. */
function isContainer(value: unknown): value is Fields {
  return Array.isArray(value) || Object.prototype.toString.call(value) === '[object Object]';
}

function toJsonDefault({ path, value }: Default): PayloadDefault {
  return { path, value: JSON.parse(toComparable(value) ?? 'null') as JsonValue };
}
