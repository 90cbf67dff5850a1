import { isJsonObject } from '../../../shared/lib/json.ts';
import type { JsonObject, JsonValue } from '../../../shared/lib/json.ts';
import { lookUp } from './look-up.ts';

/** A schema, along with the document used to resolve its references. */
export interface Side {
  readonly document: JsonObject;
  readonly schema: JsonValue | undefined;
}

/** The phrases used to describe findings. Requests and responses each have their own set. */
export interface Words {
  readonly nothing: string;
  moved(rule: string, given: string, taken: string): string;
  value(value: string): string;
  only(values: string): string;
  /** @param known whether the field is still in the schema */
  required(known: boolean): string;
  readonly unknown: string;
  readonly unsent?: string;
}

export const REQUEST_WORDS: Words = {
  nothing: 'nothing is taken any more',
  moved: (rule, given, taken) => `${rule} ${given} → ${taken}`,
  value: (value) => `the value ${value} is refused from now on`,
  only: (values) => `only ${values} from now on`,
  required: () => 'is required from now on',
  unknown: 'is refused from now on',
};

export const ANSWER_WORDS: Words = {
  nothing: 'was never there, and now is',
  moved: (rule, given, taken) => `${rule} ${taken} → ${given}`,
  value: (value) => `may be ${value} from now on`,
  only: (values) => `may be other than ${values} from now on`,
  required: (known) => (known ? 'may be missing from now on' : 'is gone'),
  unknown: 'was never there, and now is',
  unsent: 'is gone',
};

/** Limits that become stricter when they get smaller. */
const UPPER = [
  'maximum',
  'exclusiveMaximum',
  'maxLength',
  'maxItems',
  'maxProperties',
  'x-max-bytes',
];
const LOWER = ['minimum', 'exclusiveMinimum', 'minLength', 'minItems', 'minProperties'];
/** Keywords that we only compare for equality. Any change to them is assumed to make the schema stricter. */
const WHOLE = [
  'pattern',
  'format',
  'multipleOf',
  'uniqueItems',
  'not',
  'if',
  'then',
  'else',
  'allOf',
  'propertyNames',
  'dependentRequired',
  'dependentSchemas',
];
const ADDITIONAL = 'additionalProperties';

const MAX_DEPTH = 20;

/**
 * Lists everything that `wide` allows but `narrow` may reject, with its location. Differences that we can't analyze are reported
 * too.
 *
 * For a request, `wide` is the old schema, because every old request must still be accepted. For a response, `wide` is the new
 * schema, because an old client must be able to read every new response. `words` supplies the wording of the messages.
 *
 * @example findNarrowing({ document, schema: { maximum: 9 } }, { document, schema: { maximum: 5 } }, REQUEST_WORDS,
 * 'limit')
 * // ['limit: maximum 9 → 5']
 */
export function findNarrowing(wide: Side, narrow: Side, words: Words, place: string): string[] {
  return compare({ wide, narrow, words, place, depth: 0 });
}

interface Comparison {
  readonly wide: Side;
  readonly narrow: Side;
  readonly words: Words;
  readonly place: string;
  readonly depth: number;
}

function compare(at: Comparison): string[] {
  if (at.depth > MAX_DEPTH) return [];
  const from = resolveReferences(at.wide);
  const to = resolveReferences(at.narrow);
  if (to === true || to === undefined || from === false) return [];
  if (!isJsonObject(to)) return [`${at.place}: ${at.words.nothing}`];
  const given = from !== undefined && isJsonObject(from) ? from : {};
  const taken = alternativesOf(to);
  const givenEach = alternativesOf(given);
  if (taken !== undefined || givenEach !== undefined) {
    return compareUnion(at, givenEach ?? [given], taken ?? [to]);
  }
  return [
    ...compareType(at, given, to),
    ...compareValues(at, given, to),
    ...compareBounds(at, given, to),
    ...WHOLE.filter((rule) => to[rule] !== undefined && !same(given[rule], to[rule])).map((rule) =>
      describeChange(at, rule, given, to),
    ),
    ...compareObject(at, given, to),
    ...(to['items'] === undefined ? [] : compareInner(at, '[]', given['items'], to['items'])),
  ];
}

/** Follows references, merging in any keywords that are siblings of a `$ref`. */
function resolveReferences({ document, schema }: Side): JsonValue | undefined {
  let current = schema;
  for (let steps = 0; steps < MAX_DEPTH; steps += 1) {
    if (current === undefined || !isJsonObject(current)) return current;
    const { $ref, ...beside } = current;
    if (typeof $ref !== 'string') return current;
    const target = lookUp(document, $ref);
    if (target === undefined || !isJsonObject(target)) return beside;
    current = mergeSchemas(target, beside);
  }
  return current;
}

function mergeSchemas(base: JsonObject, beside: JsonObject): JsonObject {
  const properties: Record<string, JsonValue> = { ...objectOf(base['properties']) };
  for (const [name, rule] of Object.entries(objectOf(beside['properties']))) {
    properties[name] = isJsonObject(rule) ? { ...objectOf(properties[name]), ...rule } : rule;
  }
  return { ...base, ...beside, ...(Object.keys(properties).length === 0 ? {} : { properties }) };
}

function objectOf(value: JsonValue | undefined): JsonObject {
  return value !== undefined && isJsonObject(value) ? value : {};
}

function alternativesOf(schema: JsonObject): readonly JsonValue[] | undefined {
  const union = schema['anyOf'] ?? schema['oneOf'];
  return Array.isArray(union) ? (union as readonly JsonValue[]) : undefined;
}

/** Checks that each member of the union `given` is accepted by at least one member of the union `taken`. */
function compareUnion(
  at: Comparison,
  given: readonly JsonValue[],
  taken: readonly JsonValue[],
): string[] {
  return given.flatMap((alternative) => {
    const tries = taken.map((one) => compareInner(at, '', alternative, one));
    if (tries.some((faults) => faults.length === 0)) return [];
    // Report the closest match, which is the alternative with the fewest findings.
    return tries.toSorted((one, other) => one.length - other.length)[0] ?? [];
  });
}

function compareType(at: Comparison, given: JsonObject, to: JsonObject): string[] {
  const types = typesOf(to);
  if (types === undefined) return [];
  const fits = typesOf(given)?.every(
    (type) => types.includes(type) || (type === 'integer' && types.includes('number')),
  );
  return fits === true ? [] : [describeChange(at, 'type', given, to)];
}

function typesOf(schema: JsonObject): readonly JsonValue[] | undefined {
  const type = schema['type'];
  if (type === undefined) return undefined;
  return Array.isArray(type) ? (type as readonly JsonValue[]) : [type];
}

function compareValues(at: Comparison, given: JsonObject, to: JsonObject): string[] {
  const taken = valuesOf(to);
  if (taken === undefined) return [];
  const values = valuesOf(given);
  if (values === undefined) return [`${at.place}: ${at.words.only(toText(taken))}`];
  return values
    .filter((value) => !taken.some((one) => same(one, value)))
    .map((value) => `${at.place}: ${at.words.value(toText(value))}`);
}

function valuesOf(schema: JsonObject): readonly JsonValue[] | undefined {
  if (schema['const'] !== undefined) return [schema['const']];
  const values = schema['enum'];
  return Array.isArray(values) ? (values as readonly JsonValue[]) : undefined;
}

function compareBounds(at: Comparison, given: JsonObject, to: JsonObject): string[] {
  const upper = UPPER.filter(
    (bound) => number(to, bound, Infinity) < number(given, bound, Infinity),
  );
  const lower = LOWER.filter(
    (bound) => number(to, bound, -Infinity) > number(given, bound, -Infinity),
  );
  return [...upper, ...lower].map((bound) => describeChange(at, bound, given, to));
}

function number(schema: JsonObject, bound: string, otherwise: number): number {
  const value = schema[bound];
  return typeof value === 'number' ? value : otherwise;
}

function compareObject(at: Comparison, given: JsonObject, to: JsonObject): string[] {
  const { words, place } = at;
  const givenFields = objectOf(given['properties']);
  const takenFields = objectOf(to['properties']);
  const always = (given['required'] ?? []) as readonly string[];
  const required = ((to['required'] ?? []) as readonly string[])
    .filter((name) => !always.includes(name))
    .map((name) => `${place}.${name}: ${words.required(Object.hasOwn(givenFields, name))}`);
  const closed = to['additionalProperties'] === false;
  const fields = Object.entries(givenFields).flatMap(([name, field]) => {
    const taken = takenFields[name];
    if (taken !== undefined) return compareInner(at, `.${name}`, field, taken);
    return closed ? [`${place}.${name}: ${words.unknown}`] : [];
  });
  const { [ADDITIONAL]: open } = given;
  const { [ADDITIONAL]: others } = to;
  const rest = others === undefined || open === false ? [] : compareInner(at, '.*', open, others);
  return [...required, ...fields, ...rest, ...compareOptionalFields(at, givenFields, to)];
}

/** Reports optional fields that were removed from a response, since that also breaks clients. */
function compareOptionalFields(at: Comparison, givenFields: JsonObject, to: JsonObject): string[] {
  if (at.words.unsent === undefined) return [];
  const always = (to['required'] ?? []) as readonly string[];
  return Object.keys(objectOf(to['properties']))
    .filter((name) => !Object.hasOwn(givenFields, name) && !always.includes(name))
    .map((name) => `${at.place}.${name}: ${at.words.unsent}`);
}

function compareInner(
  at: Comparison,
  step: string,
  from: JsonValue | undefined,
  to: JsonValue | undefined,
): string[] {
  return compare({
    ...at,
    wide: { ...at.wide, schema: from },
    narrow: { ...at.narrow, schema: to },
    place: `${at.place}${step}`,
    depth: at.depth + 1,
  });
}

function describeChange(at: Comparison, rule: string, given: JsonObject, to: JsonObject): string {
  return `${at.place}: ${at.words.moved(rule, toText(given[rule]), toText(to[rule]))}`;
}

/** Compares two values, ignoring their `description` fields. */
function same(one: JsonValue | undefined, other: JsonValue | undefined): boolean {
  const text = (value: JsonValue | undefined): string | undefined =>
    JSON.stringify(value, (key, inner: unknown) => (key === 'description' ? undefined : inner));
  return text(one) === text(other);
}

function toText(value: JsonValue | undefined): string {
  return value === undefined ? 'none' : JSON.stringify(value);
}
