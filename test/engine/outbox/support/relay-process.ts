/**
 * A relay in its own process. It runs one pass after another with the production driver until it is stopped or killed,
 * and reports each pass to its parent over IPC.
 */
import { createNeonSql } from '../../../../shared/database/neon.ts';
import { Secret } from '../../../../shared/lib/secret.ts';
import { webIds } from '../../../../shared/lib/web-ports.ts';
import { createHttpPublisher } from '../../../../shared/outbox/publish.ts';
import { relayPass } from '../../../../shared/outbox/relay.ts';
import type { RelayReport } from '../../../../shared/outbox/relay.ts';
import { NODE_PORTS } from '../../../support/node-ports.ts';

export interface RelayProcessOptions {
  readonly connectionString: string;
  readonly url: string;
  readonly key: string;
  /** The time limit of an invocation. No lease lasts longer. */
  readonly invocationMs: number;
  /** The host's budget. With one, a pass works on one shard at a time. */
  readonly maxRequests?: number | undefined;
}

export type RelayProcessMessage =
  { readonly kind: 'pass'; readonly report: RelayReport } | { readonly kind: 'failed' };

const IDLE_MS = 50;

const options = JSON.parse(process.argv[2] ?? '{}') as RelayProcessOptions;
let ending = false;
process.on('disconnect', () => {
  ending = true;
});

const sql = createNeonSql({ connectionString: options.connectionString, ...NODE_PORTS });
const publisher = createHttpPublisher({
  url: new URL(options.url),
  format: 'structured',
  source: '/shop',
  keys: [new Secret(options.key)],
  outbound: { fetch: (request: Request) => fetch(request) },
  ...NODE_PORTS,
});

while (!ending) {
  try {
    const report = await relayPass(
      { sql, publisher, ids: webIds, ...NODE_PORTS },
      {
        invocationEndsAt: Date.now() + options.invocationMs,
        maxAttempts: 10,
        maxRequests: options.maxRequests,
      },
    );
    sendToParent({ kind: 'pass', report });
    if (report.batches === 0) await NODE_PORTS.timer.sleep(IDLE_MS);
  } catch {
    sendToParent({ kind: 'failed' });
    await NODE_PORTS.timer.sleep(IDLE_MS);
  }
}

function sendToParent(message: RelayProcessMessage): void {
  if (process.connected) process.send?.(message);
}
