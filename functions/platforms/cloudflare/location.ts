/**
 * Controls where the Durable Objects are placed. Cloudflare creates an object near its first caller, which may be a continent
 * away from the database, and never moves it. So we include the location in each object's name, and changing the location creates
 * new objects.
 */
import { parseSettings, textSetting } from '../../../shared/lib/settings.ts';

const HINTS = [
  'wnam',
  'enam',
  'sam',
  'weur',
  'eeur',
  'apac',
  'apac-ne',
  'apac-se',
  'oc',
  'afr',
  'me',
] as const;
const JURISDICTIONS = ['eu', 'us', 'fedramp', 'fedramp-high'] as const;

export interface ObjectLocation {
  /**
   * Your database's region, such as `'enam'` for eastern North America or `'weur'` for western Europe. Cloudflare places
   * Leasehold's Durable Objects near this region. Default: near the first request that uses each object.
   */
  readonly locationHint?: (typeof HINTS)[number] | undefined;
  /** Keeps Leasehold's Durable Objects inside this jurisdiction. It does not restrict where your Worker runs. Default: none. */
  readonly jurisdiction?: (typeof JURISDICTIONS)[number] | undefined;
}

/** The subset of `DurableObjectNamespace` that we use. */
export interface Namespace<Stub> {
  getByName(name: string, options?: { readonly locationHint: string }): Stub;
  jurisdiction(name: string): Namespace<Stub>;
}

/**
 * @throws {LeaseholdError} `config_invalid` if Cloudflare doesn't support a value. We check this ourselves because local workerd
 * would accept it.
 */
export function parseLocation({ locationHint, jurisdiction }: ObjectLocation): ObjectLocation {
  return parseSettings(
    { locationHint, jurisdiction },
    {
      locationHint: ['locationHint', oneOf(HINTS)],
      jurisdiction: ['jurisdiction', oneOf(JURISDICTIONS)],
    },
  ) as ObjectLocation;
}

function oneOf(values: readonly string[]) {
  return textSetting(
    (text) => values.includes(text),
    `must be one of ${values.join(', ')}`,
  ).optional();
}

export function getObjectAt<Stub>(
  objects: Namespace<Stub>,
  name: string,
  location: ObjectLocation,
): Stub {
  const { jurisdiction, locationHint } = location;
  const namespace = jurisdiction ? restrict(objects, jurisdiction) : objects;
  return namespace.getByName(withLocation(name, location), locationHint && { locationHint });
}

/** @example withLocation('timer', { jurisdiction: 'eu', locationHint: 'weur' }) // 'timer@eu@weur' */
export function withLocation(
  name: string,
  { jurisdiction, locationHint }: ObjectLocation = {},
): string {
  return [name, jurisdiction, locationHint].filter(Boolean).join('@');
}

function restrict<Stub>(objects: Namespace<Stub>, jurisdiction: string): Namespace<Stub> {
  try {
    return objects.jurisdiction(jurisdiction);
  } catch (error) {
    // `wrangler dev` doesn't support jurisdictions, so use the unrestricted namespace there. Rethrow any other error, because we
    // must not create an object outside the jurisdiction.
    if (String(error).includes('not implemented in workerd')) return objects;
    throw error;
  }
}
