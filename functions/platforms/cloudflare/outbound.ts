import { Escalate } from '../../../shared/jobs/errors.ts';
import type { Outbound } from '../../../shared/lib/ports.ts';
import { webOutbound } from '../../../shared/lib/web-ports.ts';

const FLAG = 'global_fetch_strictly_public';

interface Globals {
  readonly Cloudflare?: { readonly compatibilityFlags?: Readonly<Record<string, boolean>> };
}

/**
 * A Worker can't resolve names, and relies on Cloudflare to block private addresses. But without
 * `FLAG`, a request to the Worker's own zone goes straight to its origin, past Access and the
 * firewall (https://developers.cloudflare.com/workers/configuration/compatibility-flags/).
 */
export const cloudflareOutbound: Outbound = {
  checkUnlisted: () => {
    // A framework's dev server runs the app in Node, which has no zone.
    const { Cloudflare } = globalThis as Globals;
    if (Cloudflare === undefined || Cloudflare.compatibilityFlags?.[FLAG]) return;
    throw new Escalate(
      `A request to a public host could reach your zone's own origin. Add "${FLAG}" to the Worker's compatibility_flags, or list the host in allowedHosts. Then deploy, and retry this job.`,
    );
  },
  fetch: (request) => webOutbound.fetch(request),
};
