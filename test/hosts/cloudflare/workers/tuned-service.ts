/** The service with changed options, as its owner would write them into its code. A test passes them as JSON in `TUNING`. */
import { env } from 'cloudflare:workers';

import type { NatsOptions } from '../../../../functions/extensions/nats.ts';
import { createJsonLogger } from '../../../../functions/app/logger.ts';
import { leasehold } from '../../../../functions/package/cloudflare.ts';
import { nats } from '../../../../functions/package/nats.ts';
import { OPTIONS } from '../../../../functions/service/options.ts';
import type { Switches } from '../../../../shared/lib/config.ts';

export { LeaseholdTimer } from '../../../../functions/package/cloudflare.ts';

interface Tuning extends Switches {
  readonly jobsPerInvocation?: number;
  /** Replaces the service's own target for events. */
  readonly broker?: NatsOptions;
}

const tuning = JSON.parse((env as { readonly TUNING: string }).TUNING) as Tuning;
const { jobsPerInvocation = 1, broker, ...switches } = tuning;
const parts = OPTIONS.use.map((part) => (broker && part.createPublisher ? nats(broker) : part));
const jobs = leasehold({
  ...OPTIONS,
  use: [...parts, { switches }],
  jobsPerInvocation,
  logger: createJsonLogger(),
});

export default jobs.worker();
