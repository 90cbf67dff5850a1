/**
 * Where the durable objects live. Cloudflare creates an object near its first caller, which may be a continent away from the
 * database, and never moves it. So the location is part of each object's name, and a new location gets new objects.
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
   * The region of your database, such as `'enam'` for eastern North America or `'weur'` for western Europe. Cloudflare puts the
   * timer and the runners near it. Default: near the request that first needs each of them.
   */
  readonly locationHint?: (typeof HINTS)[number] | undefined;
  /** Keeps Leasehold's Durable Objects inside this jurisdiction. It does not restrict where your Worker runs. Default: none. */
  readonly jurisdiction?: (typeof JURISDICTIONS)[number] | undefined;
}

/** What we use of a `DurableObjectNamespace`. */
export interface Namespace<Stub> {
  getByName(name: string, options?: { readonly locationHint: string }): Stub;
  jurisdiction(name: string): Namespace<Stub>;
}

/** @throws {LeaseholdError} `config_invalid` for a value that Cloudflare doesn't have, which local workerd would accept */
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
    // `wrangler dev` has no jurisdictions. After any other error, an object outside of the jurisdiction would be wrong.
    if (String(error).includes('not implemented in workerd')) return objects;
    throw error;
  }
}
