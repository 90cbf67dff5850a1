import type { z } from 'zod';

import { CHANGE_API, CHANGE_MESSAGES } from './changes.ts';
import { CLAIM_API, CLAIM_MESSAGES } from './claims.ts';
import { DEAD_JOB_API, DEAD_JOB_MESSAGES } from './dead-jobs.ts';
import { ESCALATION_API } from './escalations.ts';
import { DOCS_API, METRICS_API } from './extensions.ts';
import { JOB_API, JOB_MESSAGES } from './jobs.ts';
import { LEASE_API, LEASE_MESSAGES } from './leases.ts';
import { LOG_API, LOG_MESSAGES } from './log.ts';
import type { Api } from './operation.ts';
import { OUTBOX_API, OUTBOX_MESSAGES } from './outbox.ts';
import { QUEUE_API, QUEUE_MESSAGES } from './queues.ts';
import { SCHEDULE_API, SCHEDULE_MESSAGES } from './schedules.ts';
import { STATS_API, STATS_MESSAGES } from './stats.ts';
import { STEP_API, STEP_MESSAGES } from './steps.ts';
import { SERVICE_API, SERVICE_MESSAGES } from './service.ts';

/** All calls, grouped by resource. The document shows them in this order, with the ones for beginners first. */
export const RESOURCES: readonly { readonly title: string; readonly api: Api }[] = [
  { title: 'Jobs', api: JOB_API },
  { title: 'Steps and signals', api: STEP_API },
  { title: 'Claims and leases', api: { ...CLAIM_API, ...LEASE_API } },
  { title: 'Queues', api: QUEUE_API },
  { title: 'Charts and errors', api: STATS_API },
  { title: 'Dead jobs', api: DEAD_JOB_API },
  { title: 'Jobs that need a person', api: ESCALATION_API },
  { title: 'Event log', api: { ...LOG_API, ...CHANGE_API } },
  { title: 'Schedules', api: SCHEDULE_API },
  { title: 'Outbox', api: OUTBOX_API },
  { title: 'Service', api: { ...SERVICE_API, ...METRICS_API, ...DOCS_API } },
];

/** The schemas of all requests and answers, by their names in the document. */
export const MESSAGES: Readonly<Record<string, z.ZodType>> = {
  ...JOB_MESSAGES,
  ...STEP_MESSAGES,
  ...CLAIM_MESSAGES,
  ...LEASE_MESSAGES,
  ...QUEUE_MESSAGES,
  ...STATS_MESSAGES,
  ...DEAD_JOB_MESSAGES,
  ...LOG_MESSAGES,
  ...CHANGE_MESSAGES,
  ...SCHEDULE_MESSAGES,
  ...OUTBOX_MESSAGES,
  ...SERVICE_MESSAGES,
};
