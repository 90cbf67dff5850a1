import { and, arrayContains, eq, isNull } from 'drizzle-orm';
import { leasehold } from 'leasehold/cloudflare';
import { httpRequest } from 'leasehold/http-request';
import { connect, endpoints, settings } from './db.ts';

export const EVENT_TYPES = ['order.created', 'order.deleted'] as const;
/** How long after a rotation the old secret signs too. */
const OVERLAP_MS = 24 * 3_600_000;

/** In development, `WEBHOOK_HOSTS` names your local receivers. */
export const policy = { allowedHosts: settings.WEBHOOK_HOSTS?.split(' ') ?? 'public' } as const;

const isEnabled = isNull(endpoints.disabledBecause);

export const deliver = httpRequest(
  {
    ...policy,
    endpoint: async (id) => {
      const [row] = await connect()
        .select()
        .from(endpoints)
        .where(and(eq(endpoints.id, id), isEnabled));
      if (!row) return undefined;
      const overlaps = Date.now() - Number(row.rotatedAt) < OVERLAP_MS;
      return { url: row.url, secrets: [row.secret, overlaps ? row.oldSecret : undefined] };
    },
  },
  {
    onDead: async ({ payload: { endpoint }, createdAt, reason }, error): Promise<void> => {
      if (error.status === 410) await disable(endpoint, 'It responded with 410.');
      else if (reason === 'attempts_used_up' && !(await hasAccepted(endpoint, createdAt)))
        await disable(endpoint, 'It has failed for three days.');
    },
  },
);

export const jobs = leasehold({ jobs: [deliver] });

/** Returns a job for each endpoint that wants the event. Add them with the change that it tells of. */
export async function fanOut(tenant: string, type: (typeof EVENT_TYPES)[number], data: object) {
  const wantsType = arrayContains(endpoints.eventTypes, [type]);
  const targets = await connect()
    .select({ id: endpoints.id })
    .from(endpoints)
    .where(and(eq(endpoints.tenant, tenant), wantsType, isEnabled));
  // A replay has a new `webhook-id`, so receivers recognize the event by this `id`.
  const body = { id: crypto.randomUUID(), type, timestamp: new Date().toISOString(), data };
  return targets.map(({ id }) => deliver.job({ endpoint: id, body }));
}

/** An endpoint that rejects one event, but accepts later ones, stays enabled. */
async function hasAccepted(endpoint: string, from: Date): Promise<boolean> {
  const filter = { tag: `endpoint:${endpoint}`, state: 'succeeded', from } as const;
  return (await jobs.count(deliver, filter)).total > 0;
}

async function disable(id: string, disabledBecause: string): Promise<void> {
  await connect().update(endpoints).set({ disabledBecause }).where(eq(endpoints.id, id));
}
