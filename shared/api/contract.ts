import type { CHANGE_API } from './changes.ts';
import type { CLAIM_API } from './claims.ts';
import type { DEAD_JOB_API } from './dead-jobs.ts';
import type { ESCALATION_API } from './escalations.ts';
import type { DOCS_API, METRICS_API } from './extensions.ts';
import type { JOB_API } from './jobs.ts';
import type { LEASE_API } from './leases.ts';
import type { LOG_API } from './log.ts';
import type { OUTBOX_API } from './outbox.ts';
import type { QUEUE_API } from './queues.ts';
import type { SCHEDULE_API } from './schedules.ts';
import type { STATS_API } from './stats.ts';
import type { STEP_API } from './steps.ts';
import type { SERVICE_API } from './service.ts';

/** The types of all calls. This file imports types only, so that the client does not load 90 KB of schemas. */
export type Contract = typeof CHANGE_API &
  typeof CLAIM_API &
  typeof DEAD_JOB_API &
  typeof ESCALATION_API &
  typeof JOB_API &
  typeof LEASE_API &
  typeof LOG_API &
  typeof OUTBOX_API &
  typeof QUEUE_API &
  typeof SCHEDULE_API &
  typeof SERVICE_API &
  typeof STATS_API &
  typeof STEP_API &
  typeof METRICS_API &
  typeof DOCS_API;
