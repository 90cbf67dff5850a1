import { ACTION_API } from './actions.ts';
import { CLAIM_API } from './claims.ts';
import { SERVICE_API } from './dispatch.ts';
import { EVENT_API } from './events.ts';
import { CHANGE_API, LOG_API } from './history.ts';
import { JOB_API } from './jobs.ts';
import { LEASE_API } from './leases.ts';
import { LIMIT_API } from './limits.ts';
import type { METRICS_API } from './metrics.ts';
import { OUTBOX_API } from './outbox.ts';
import { OUTPUT_API } from './output.ts';
import { DEAD_JOB_API, ESCALATION_API } from './escalation.ts';
import { QUEUE_API } from './queues.ts';
import { SCHEDULE_API } from './schedules.ts';
import { STATS_API } from './stats.ts';
import { STEP_API } from './steps.ts';

/** The endpoints that every deployment has, grouped by their headings in the OpenAPI document. The most basic groups come first. */
export const SUBJECTS = {
  Jobs: { ...JOB_API, ...ACTION_API },
  Steps: STEP_API,
  'Logs, progress and streams': OUTPUT_API,
  'Claims and leases': { ...CLAIM_API, ...LEASE_API },
  Queues: QUEUE_API,
  Limits: LIMIT_API,
  'Charts and errors': STATS_API,
  'Dead jobs': DEAD_JOB_API,
  'Jobs that need a person': ESCALATION_API,
  'Event log': { ...LOG_API, ...CHANGE_API },
  Schedules: SCHEDULE_API,
  'Events and the outbox': { ...EVENT_API, ...OUTBOX_API },
  Service: SERVICE_API,
};

type All<Union> = (Union extends unknown ? (one: Union) => void : never) extends (
  all: infer Joined,
) => void
  ? Joined
  : never;

/** All endpoints, keyed by name. The client imports only this type, so it doesn't load any schemas at runtime. */
export type Contract = All<(typeof SUBJECTS)[keyof typeof SUBJECTS]> & typeof METRICS_API;

/** The version of the `/v1` API, which is separate from the package version. A breaking change bumps the major version. */
export const CONTRACT_VERSION = '1.0.0';
