/**
 * Reads settings from the platform's variables. Each part has one table, which names each of its variables once, with its rule
 * and its default. The type of the settings derives from that table. The core's table is in config.ts.
 *
 * Each cold start reads them, so this file does without zod, whose import costs more than all of our code.
 */
import { LeaseholdError } from './errors.ts';
import type { FieldProblem } from './errors.ts';
import { Secret } from './secret.ts';
import { decodeWebhookKey } from './webhook.ts';

/** What a platform gives an app. On Cloudflare it also has bindings. */
export type Variables = Readonly<Record<string, unknown>>;

type Table = Readonly<Record<string, readonly [variable: string, setting: Setting<unknown>]>>;
type Settings<Fields extends Table> = {
  [Field in keyof Fields]: Fields[Field][1] extends Setting<infer Value> ? Value : never;
};

/** The rule for one variable. */
export interface Setting<Value> {
  parse(value: unknown): { readonly value: Value } | { readonly problem: string };
  optional(): Setting<Value | undefined>;
  default(unset: Value): Setting<Value>;
  transform<Next>(convert: (value: Value) => Next): Setting<Next>;
}

/**
 * Reads the variables that a table names. An empty variable counts as missing.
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

/** Names all problems at once, by variable. It never contains their values. */
export function configError(problems: readonly FieldProblem[]): LeaseholdError {
  const listed = problems.map(({ path, message }) => `${path} ${message}`).join('; ');
  return new LeaseholdError('config_invalid', `The configuration is invalid: ${listed}.`, {
    problems,
  });
}

/** @throws {LeaseholdError} `config_invalid` unless the option is left out, or is an integer from 1 to `most` */
export function checkCount(
  path: string,
  value: number | undefined,
  most: number,
): number | undefined {
  if (value === undefined || (Number.isInteger(value) && value >= 1 && value <= most)) return value;
  throw configError([{ path, message: `must be an integer from 1 to ${most}` }]);
}

/** @param rule what the text must be, as the end of a sentence */
export function textSetting(check: RegExp | ((text: string) => boolean), rule: string) {
  const isValid = check instanceof RegExp ? (text: string) => check.test(text) : check;
  return checked((value): value is string => typeof value === 'string' && isValid(value), rule);
}

/** Most platforms give variables as text, some as numbers. Both are accepted. */
export function numberSetting(isValid: (text: string) => boolean, rule: string) {
  const isNumber = (value: unknown): value is string | number =>
    (typeof value === 'string' || typeof value === 'number') && isValid(String(value));
  return checked(isNumber, rule).transform(Number);
}

function checked<Value>(isValid: (value: unknown) => value is Value, rule: string): Setting<Value> {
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

/** Like `textSetting`, for a text that must never be printed. */
export function secretSetting(isValid: (text: string) => boolean, rule: string) {
  return textSetting(isValid, rule).transform((text) => new Secret(text));
}

export function integerSetting(min: number, max: number) {
  return numberSetting(
    (text) => /^[1-9]\d*$/.test(text) && Number(text) >= min && Number(text) <= max,
    `must be an integer from ${min} to ${max}`,
  );
}

/** One or two `whsec_…` keys, with a space between them. */
export function signingKeysSetting() {
  return textSetting((text) => {
    const keys = splitWords(text);
    return [1, 2].includes(keys.length) && keys.every((key) => decodeWebhookKey(key) !== undefined);
  }, 'must be one or two keys "whsec_" + base64 of 24 to 64 bytes, separated by a space').transform(
    (text): readonly Secret[] => splitWords(text).map((key) => new Secret(key)),
  );
}

export function splitWords(text: string): string[] {
  return text.split(' ').filter((word) => word !== '');
}

/**
 * Finds which of the keys of `choices` is set as a variable.
 *
 * @throws {LeaseholdError} `config_invalid` if several are set
 */
export function findOnlyVariable<Name extends string>(
  variables: Variables,
  choices: Readonly<Record<Name, unknown>>,
): Name | undefined {
  const names = Object.keys(choices) as Name[];
  const [first, second] = names.filter((name) => (variables[name] ?? '') !== '');
  if (second === undefined) return first;
  throw configError([{ path: second, message: `cannot be set together with ${first}` }]);
}
