/** Validates an app's limits and converts them to the format that `leasehold.declare_limits` expects. */
import { checkKnownOptions, invalid, LeaseholdError } from '../lib/errors.ts';
import { milliseconds } from '../lib/time.ts';
import { isCost } from '../jobs/define-limit.ts';
import type { Limit, LimitValues, StoredUse } from '../jobs/define-limit.ts';

const MAX_PER_MS = 31 * 86_400_000;

/** @throws {LeaseholdError} `config_invalid` */
export function collectLimits(
  limits: readonly Limit[],
  jobs: readonly { readonly type: string; readonly '~options': { readonly limit?: unknown } }[],
) {
  const values = new Map<string, object>();
  for (const limit of new Set(limits)) {
    const { name, ...rest } = limit?.['~options'] ?? {};
    try {
      if (!name || !/^[\w.-]{1,100}$/.test(name) || values.has(name))
        throw new Error(
          'The name is missing, invalid or already in use. Use defineLimit with a unique "name" of letters, digits and ".-_".',
        );
      values.set(name, toStoredValues(rest));
    } catch (error) {
      throw new LeaseholdError('config_invalid', `Limit "${name}": ${(error as Error).message}`);
    }
  }
  const types = jobs.filter((job) => job['~options'].limit).map(({ type }) => type);
  return values.size > 0 ? { values: Object.fromEntries(values), types } : undefined;
}

/**
 * Converts a limit's values to the columns of `leasehold.limits`.
 * @throws {LeaseholdError} `invalid_request`
 */
export function toStoredValues(values: LimitValues) {
  const { rate, concurrency } = values;
  checkKnownOptions('a limit', values, ['rate', 'concurrency']);
  checkKnownOptions('a rate', rate ?? {}, ['units', 'per', 'burst']);
  const { units, per, burst } = rate ?? {};
  const per_ms = per && milliseconds(per);
  const isRate =
    [units, burst ?? 1].every((one) => isCost(one) && one >= 1e-6) &&
    Number(per_ms) >= 10 &&
    Number(per_ms) <= MAX_PER_MS;
  const permits = concurrency ?? (rate ? 1 : 0);
  if (rate !== undefined && !isRate)
    throw invalid(
      'In "rate", "units" and the optional "burst" must be above 0, and "per" must be from 10 ms to 31 days.',
    );
  if (!Number.isInteger(permits) || permits < 1 || permits > 10_000)
    throw invalid('Specify a "rate", or a "concurrency" from 1 to 10,000.');
  return { units, per_ms, burst, concurrency };
}

/**
 * Rejects any limit that the app hasn't declared, because workers wouldn't know its values.
 * @throws {LeaseholdError} `invalid_request`
 */
export function checkListed(
  limits: readonly Limit[] | undefined,
  uses: readonly StoredUse[] = [],
): void {
  for (const { key_id } of uses) {
    const [name] = key_id.split(':');
    if (!limits?.some((limit) => limit.name === name))
      throw invalid(`The limit "${name}" is not declared. Add it to leasehold({ limits }).`);
  }
}
