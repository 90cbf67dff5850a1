/**
 * The JSON that goes into a job and comes out of it: its payload and its result.
 *
 * A payload is stored as the input of its schema, and the schema runs again in each attempt. So a transform may return a
 * value that is not JSON. For each attempt to get the same value, the defaults are stored too (docs/internals/jobs.md).
 * Dates and the other types that JSON lacks are stored as JSON with annotations beside it (`shared/lib/values.ts`).
 */
import { defined } from '../lib/collections.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { FieldProblem } from '../lib/errors.ts';
import { exceededJsonBound, formatJsonPath, parseJsonString, utf8Bytes } from '../lib/json.ts';
import type { JsonPath, JsonValue } from '../lib/json.ts';
import { MAX_PAYLOAD_DEPTH, MAX_RESULT_BYTES } from '../lib/limits.ts';
import { isUuid } from '../lib/names.ts';
import type { ParseOutcome } from '../lib/parse.ts';
import type { StandardSchema } from '../lib/standard-schema.ts';
import { decode, encode, explainUnstorable, fitsJsonb, toComparable } from '../lib/values.ts';
import type { OnOpaque } from '../lib/values.ts';
import { withDefinedOptions } from './defined-options.ts';
import type { DefinedOptions, JobFields } from './defined-options.ts';
import type { PayloadDefault } from './options.ts';
import type { findDefaults as FindDefaults } from './payload-defaults.ts';

/** A payload as it is stored and sent. */
interface StoredPayload {
  readonly payload: JsonValue;
  /** Its `TypeAnnotations`. Null or undefined: it is plain JSON. */
  readonly payload_types?: JsonValue | undefined;
}

/** What to store: the payload with its defaults. */
export interface NewPayload extends StoredPayload {
  readonly payload_types?: JsonValue;
  /** The fields that the schema has added. Undefined: none. */
  readonly defaults?: readonly PayloadDefault[];
  /** What the handler will get. */
  readonly value: unknown;
}

interface DefinedPayload extends Omit<NewPayload, 'value'> {
  readonly schemaVersion: number | undefined;
  /** The options of the call, and those that the definition adds. */
  readonly options: JobFields;
}

/** What the definition of a job says about its payload. */
export interface PayloadRules extends DefinedOptions<never> {
  readonly type: string;
  readonly schema?: Schema;
  readonly schemaVersions?: readonly number[];
}

type NeedsPayload = `${string}Key` | 'debounce' | 'fairShare' | 'cancelOn' | 'limit';
type EncodedPayload = readonly [text: string, types: JsonValue | undefined];
type Schema = StandardSchema<unknown, unknown> | undefined;

let findDefaults: typeof FindDefaults | undefined;

/**
 * Writes what an app gives as the payload of a job or a signal: its JSON text, and its type annotations.
 *
 * @param name the type of the job, or the name of the signal
 * @throws {LeaseholdError} `invalid_request`, such as with the path of a cycle
 */
export function encodePayload(name: string, payload: unknown): EncodedPayload {
  try {
    const [text, types] = encode(payload ?? null, 'payload');
    // For a function or a symbol, `text` is undefined. Then `trim` throws, which gives the error below.
    return [(text as string).trim(), types];
  } catch (error) {
    const message = `The payload of "${name}" cannot be written as JSON${explainUnstorable(error)}.`;
    throw new LeaseholdError('invalid_request', message, { cause: error });
  }
}

/** The payload of a job or a schedule, with its dates and other types. */
export function readPayload({ payload, payload_types: types }: StoredPayload): unknown {
  return decode(payload, types);
}

/** Checks a payload as it is read from storage. Without a schema, there is nothing to check. */
export async function checkPayload(
  schema: Schema,
  stored: unknown,
  inside?: JsonPath,
): Promise<ParseOutcome<unknown>> {
  if (schema === undefined) return { ok: true, value: stored ?? undefined };
  const checked = await schema['~standard'].validate(stored);
  if (checked.issues === undefined) return { ok: true, value: checked.value };
  // Only an invalid payload needs this code, so it is kept out of the bundle that defines jobs.
  const { toFieldProblems } = await import('../lib/parse.ts');
  return { ok: false, problems: toFieldProblems(checked.issues, inside) };
}

/**
 * Checks the payload of a new job, and fills in its defaults. Every entry point that knows the schema calls this.
 *
 * @param encoded from `encodePayload`. Each run of the schema gets a copy of its own, because a schema may change its input
 * @param inside the path of the payload in the request
 * @throws {LeaseholdError} `invalid_request` if the payload does not fit, or if each attempt would get another value
 */
export async function parseNewPayload(
  { type, schema }: PayloadRules,
  encoded: EncodedPayload,
  inside: JsonPath = ['payload'],
): Promise<NewPayload> {
  const copy = () => readPayload(toStored(encoded));
  const checked = await checkPayload(schema, copy(), inside);
  if (!checked.ok) throw invalidPayload(type, 'does not match its schema', checked.problems);
  const { value } = checked;
  const unchanged = { ...toStored(encoded), value };
  const first = toComparable(value);
  if (first === undefined || first === encoded[0]) return unchanged;

  const runAgain = async (input: unknown) => {
    const again = await checkPayload(schema, input).catch(() => undefined);
    return again?.ok === true ? toComparable(again.value) : undefined;
  };
  const reject = (problem: FieldProblem) =>
    invalidPayload(type, 'would differ in each attempt', [problem]);
  findDefaults ??= (await import('./payload-defaults.ts')).findDefaults;
  const found = await findDefaults({ value, copy, runAgain, inside, reject });
  if (found === undefined) return unchanged;
  return { ...toStored(encodePayload(type, found.payload)), defaults: found.defaults, value };
}

/**
 * Checks a job that arrives as JSON, such as over HTTP, and adds what its definition decides. A type without a definition passes
 * as it is. So does a version that is newer than the definition's, because only newer code knows its schema.
 *
 * @param inside the path of the job in the request
 * @param call its options, which win over those of the definition
 * @throws {LeaseholdError} `invalid_request` as `parseNewPayload`, and for an old version that the definition has dropped
 */
export async function applyDefinition(
  definition: { readonly '~options': PayloadRules } | undefined,
  job: StoredPayload & { readonly schema_version?: number | null | undefined },
  inside: JsonPath = [],
  call: JobFields = {},
): Promise<DefinedPayload> {
  const rules = definition?.['~options'];
  const newest = rules && newestVersion(rules);
  const schemaVersion = job.schema_version ?? newest;
  const types = job.payload_types ?? undefined;
  if (rules === undefined || (schemaVersion ?? 1) > (newest ?? 1)) {
    // This code cannot read the payload, so only the options that don't depend on it apply.
    const always = defined({
      type: '',
      priority: typeof rules?.priority === 'function' ? undefined : rules?.priority,
      maxAttempts: rules?.maxAttempts,
      maxErrors: rules?.maxErrors,
      maxCrashes: rules?.maxCrashes,
      expiresIn: rules?.expiresIn,
    } satisfies Record<Exclude<keyof DefinedOptions<never>, NeedsPayload> | 'type', unknown>);
    return {
      payload: job.payload,
      ...defined({ payload_types: types }),
      schemaVersion,
      options: withDefinedOptions(always, null, call),
    };
  }
  if (rules.schemaVersions?.includes(schemaVersion ?? 1) === false) {
    const path = formatJsonPath([...inside, 'schema_version']);
    const message = `must be ${rules.schemaVersions.join(' or ')}`;
    throw invalidPayload(rules.type, 'has an old version', [{ path, message }]);
  }
  const encoded = [JSON.stringify(job.payload), types] as const;
  const { value, ...stored } = await parseNewPayload(rules, encoded, [...inside, 'payload']);
  return { ...stored, schemaVersion, options: withDefinedOptions(rules, value, call) };
}

/** The version of the payloads that this code adds: the newest that it understands. Undefined: the definition names none. */
export function newestVersion({ schemaVersions }: PayloadRules): number | undefined {
  return schemaVersions && Math.max(...schemaVersions);
}

/**
 * Rejects arguments that Postgres could not even parse, because its error would be a bare SQLSTATE. The SQL functions check the
 * other rules, and name them.
 *
 * @param fields by the names that the caller knows; undefined ones pass
 * @throws {LeaseholdError} `invalid_request` naming the field
 */
export function checkStorable(fields: object): void {
  for (const [path, value] of Object.entries(fields)) {
    const message = value === undefined ? undefined : storageProblem(path, value);
    if (message === undefined) continue;
    throw new LeaseholdError('invalid_request', `${path}: ${message}`, {
      problems: [{ path, message }],
    });
  }
}

function storageProblem(field: string, value: unknown): string | undefined {
  if (field === 'id') return isUuid(value) ? undefined : 'must be a UUID';
  if (/^(?:maxAttempts|version|schemaVersion)$/.test(field)) {
    const largest = field === 'version' ? Number.MAX_SAFE_INTEGER : 2 ** 31 - 1;
    return Number.isInteger(value) && Math.abs(value as number) <= largest
      ? undefined
      : 'must be an integer within its range';
  }
  if (field === 'runAt' || field === 'occurredAt') {
    const year = new Date(value as string).getUTCFullYear();
    return year > 0 && year < 10_000 ? undefined : 'must be a valid time';
  }
  return fitsJsonb(toComparable(value) ?? '')
    ? undefined
    : 'contains U+0000 or half of a surrogate pair, which cannot be stored';
}

function toStored([text, types]: EncodedPayload): Omit<NewPayload, 'value'> {
  return { payload: JSON.parse(text) as JsonValue, ...defined({ payload_types: types }) };
}

function invalidPayload(type: string, fault: string, problems: readonly FieldProblem[]) {
  const list = problems.map(({ path, message }) => `${path}: ${message}`).join('; ');
  return new LeaseholdError('invalid_request', `The payload of "${type}" ${fault}: ${list}`, {
    problems,
  });
}

/** The result as plain JSON, or the reason why it cannot be stored. Neither if the handler returned nothing. */
interface StorableResult {
  readonly result?: JsonValue;
  readonly resultTypes?: JsonValue;
  readonly resultProblem?: string;
}

/**
 * Converts a handler's return value to JSON for storage. It never throws: the work is done, and must not run again only
 * because its result cannot be stored. Then `resultProblem` says why.
 *
 * @param returned any value
 * @example toStorableResult({ total: 3 }) // { result: { total: 3 } }
 * @example toStorableResult(10n) // { result: '10', resultTypes: 'BigInt' }
 */
export function toStorableResult(returned: unknown, onOpaque?: OnOpaque): StorableResult {
  if (returned === undefined) return {};
  let text: string | undefined;
  let types: JsonValue | undefined;
  let why = '';
  try {
    [text, types] = encode(returned, 'result', onOpaque);
  } catch (error) {
    why = explainUnstorable(error);
  }
  if (text === undefined) {
    why ||= ': it is too deep, is a function or a symbol, or its toJSON failed';
    return { resultProblem: `The result is not JSON${why}.` };
  }
  const annotations = types === undefined ? '' : JSON.stringify(types);
  const bytes = utf8Bytes(text + annotations);
  if (bytes > MAX_RESULT_BYTES) {
    return {
      resultProblem: `The result is ${bytes} bytes of JSON. The limit is ${MAX_RESULT_BYTES}.`,
    };
  }
  const exceeded = exceededJsonBound(text + annotations, MAX_PAYLOAD_DEPTH);
  if (exceeded !== undefined) return { resultProblem: `The result ${exceeded}.` };
  const parsed = parseJsonString(text);
  if (parsed.ok) return { result: parsed.value, ...defined({ resultTypes: types }) };
  const [first] = parsed.problems;
  return {
    resultProblem: `The result cannot be stored: ${first?.path ?? '$'} ${first?.message ?? ''}`,
  };
}
