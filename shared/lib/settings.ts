/**
 * Parses settings from environment variables, and from the arguments to components such as `relay`. Each setting is declared once
 * in a table, along with its validation rule and default, and the settings type is inferred from that table. The core tables are
 * in config.ts.
 *
 * This file avoids zod, because settings are parsed on every cold start and zod takes longer to import than all of our code.
 */
import { LeaseholdError } from './errors.ts';
import type { FieldProblem } from './errors.ts';
import { Secret } from './secret.ts';
import { decodeWebhookKey } from './webhook.ts';

/** The environment variables that the platform provides. On Cloudflare, this also includes bindings. */
export type Variables = Readonly<Record<string, unknown>>;

type Table = Readonly<Record<string, readonly [variable: string, setting: Setting<unknown>]>>;
type Settings<Fields extends Table> = {
  [Field in keyof Fields]: Fields[Field][1] extends Setting<infer Value> ? Value : never;
};

/** Validates and parses one variable or argument. */
export interface Setting<Value> {
  parse(value: unknown): { readonly value: Value } | { readonly problem: string };
  optional(): Setting<Value | undefined>;
  default(unset: Value): Setting<Value>;
  transform<Next>(convert: (value: Value) => Next): Setting<Next>;
}

/**
 * Parses the variables listed in `table`. An empty variable is treated as unset.
 *
 * @throws {LeaseholdError} `config_invalid`, see `configError`
 * @example parseSettings({ PORT: '80' }, { port: ['PORT', integerSetting(1, 65_535).default(3000)] }) // { port: 80 }
 */
export function parseSettings<const Fields extends Table>(
  variables: Variables,
  table: Fields,
): Settings<Fields> {
  const settings: Record<string, unknown> = {};
  const problems: FieldProblem[] = [];
  for (const [field, [path, setting]] of Object.entries(table)) {
    const parsed = setting.parse(variables[path] === '' ? undefined : variables[path]);
    if ('value' in parsed) settings[field] = parsed.value;
    else problems.push({ path, message: parsed.problem });
  }
  if (problems.length > 0) throw configError(problems);
  return settings as Settings<Fields>;
}

/**
 * Parses the arguments listed in `table`, and rejects unknown arguments. As with variables, an empty string is treated as unset.
 *
 * @param owner the prefix for field names in error messages
 * @throws {LeaseholdError} `config_invalid`, see `configError`
 * @example parseArguments('server', { port: 0 }, { port: integerSetting(1, 80) }) // throws "server.port must be an integer…"
 */
export function parseArguments<const Fields extends Readonly<Record<string, Setting<unknown>>>>(
  owner: string,
  given: unknown,
  table: Fields,
): Settings<{ [Field in keyof Fields]: [string, Fields[Field]] }> {
  const known = Object.keys(table).join(', ');
  if (typeof given !== 'object' || given === null || Array.isArray(given)) {
    throw settingError(owner, `must be an object with ${known}`);
  }
  const other = Object.keys(given).find((field) => !Object.hasOwn(table, field));
  if (other !== undefined) {
    throw settingError(`${owner}.${other}`, `is not a known option: use ${known}`);
  }
  const values = Object.entries(given as Variables).map(
    ([field, value]) => [`${owner}.${field}`, value] as const,
  );
  const rules = Object.entries(table).map(
    ([field, rule]) => [field, [`${owner}.${field}`, rule]] as const,
  );
  return parseSettings(Object.fromEntries(values), Object.fromEntries(rules)) as never;
}

/** Creates a `config_invalid` error that lists every invalid variable or field. It never includes their values. */
export function configError(problems: readonly FieldProblem[]): LeaseholdError {
  const listed = problems.map(({ path, message }) => `${path} ${message}`).join('; ');
  return new LeaseholdError('config_invalid', `The configuration is invalid: ${listed}.`, {
    problems,
  });
}

export function settingError(path: string, message: string): LeaseholdError {
  return configError([{ path, message }]);
}

/** @throws {LeaseholdError} `config_invalid` if the option is set to anything other than an integer from 1 to `most` */
export function checkCount(
  path: string,
  value: number | undefined,
  most: number,
): number | undefined {
  if (value === undefined || (Number.isInteger(value) && value >= 1 && value <= most)) return value;
  throw settingError(path, `must be an integer from 1 to ${most}`);
}

/** @param rule the error message, worded to follow the setting's name */
export function textSetting(check: RegExp | ((text: string) => boolean), rule: string) {
  const isValid = check instanceof RegExp ? (text: string) => check.test(text) : check;
  return checked((value): value is string => typeof value === 'string' && isValid(value), rule);
}

export function booleanSetting() {
  return checked((value) => typeof value === 'boolean', 'must be true or false');
}

/** Creates a setting of any type from a type guard. */
export function checked<Value>(
  isValid: (value: unknown) => value is Value,
  rule: string,
): Setting<Value> {
  return createSetting<Value>((value) =>
    isValid(value)
      ? { value }
      : { problem: value === undefined ? `is required; it ${rule}` : rule },
  );
}

function createSetting<Value>(parse: Setting<Value>['parse']): Setting<Value> {
  const or = <Unset>(unset: Unset) =>
    createSetting<Value | Unset>((value) =>
      value === undefined ? { value: unset } : parse(value),
    );
  return {
    parse,
    optional: () => or(undefined),
    default: or,
    transform: <Next>(convert: (value: Value) => Next) =>
      createSetting<Next>((value) => {
        const parsed = parse(value);
        return 'value' in parsed ? { value: convert(parsed.value) } : parsed;
      }),
  };
}

/** Like `textSetting`, but wraps the value in a `Secret` so that it is never printed. */
export function secretSetting(isValid: (text: string) => boolean, rule: string) {
  return textSetting(isValid, rule).transform((text) => new Secret(text));
}

/** Accepts an integer as either a string or a number, because some platforms provide variables as numbers. */
export function integerSetting(min: number, max: number) {
  const isInteger = (value: unknown) =>
    (typeof value === 'string' || typeof value === 'number') && /^[1-9]\d*$/.test(String(value));
  return checked(
    (value): value is unknown => isInteger(value) && Number(value) >= min && Number(value) <= max,
    `must be an integer from ${min} to ${max}`,
  ).transform(Number);
}

/** A list of one or two `whsec_…` keys. */
export function signingKeyListSetting() {
  const isKey = (key: unknown) => typeof key === 'string' && decodeWebhookKey(key) !== undefined;
  return checked(
    (keys): keys is string[] =>
      Array.isArray(keys) && [1, 2].includes(keys.length) && keys.every(isKey),
    'must be a list of one or two keys, each "whsec_" + base64 of 24 to 64 bytes. Create one with: echo "whsec_$(openssl rand -base64 32)"',
  ).transform((keys): readonly Secret[] => keys.map((key) => new Secret(key)));
}
