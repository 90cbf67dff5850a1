/** A relay in its own process. It publishes events until it is killed. */
import { setTimeout as pause } from 'node:timers/promises';
import { connect } from '@nats-io/transport-node';
import pg from 'pg';

import { createNatsPublisher } from '../../../functions/extensions/nats.ts';
import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import type { Publisher } from '../../../shared/outbox/publish.ts';
import { relayPass } from '../../../shared/outbox/relay.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';

const BETWEEN_PASSES_MS = 20;
const PASS_MS = 60_000;
const MAX_ATTEMPTS = 100;

const [url = '', address = '', prefix = '', delayMs = '0', mode] = process.argv.slice(2);
const sql = createPgSql(new pg.Pool({ connectionString: url, max: 4 }), NODE_PORTS);
const nats = createNatsPublisher({
  connect: () => connect({ servers: address, reconnect: false }),
  prefix,
  source: '/prove',
});
const withFaults = (inner: Publisher): Publisher => ({
  ...inner,
  publish: async (event, options) => {
    if (delayMs !== '0') await pause(Number(delayMs));
    const result = await inner.publish(event, options);
    if (mode === 'die-after-publish') process.kill(process.pid, 'SIGKILL');
    return result;
  },
});
// A pass sends through the publisher that `forPass` returns, so that one needs the faults.
const publisher: Publisher = { ...nats, forPass: () => withFaults(nats.forPass?.() ?? nats) };
process.once('disconnect', () => process.exit());
for (;;) {
  await relayPass(
    { ...NODE_PORTS, sql, publisher, ids: webIds },
    { invocationEndsAt: Date.now() + PASS_MS, maxAttempts: MAX_ATTEMPTS },
  );
  await pause(BETWEEN_PASSES_MS);
}
