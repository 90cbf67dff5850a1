import { BOARD_ROUTES } from '../board/board-routes.ts';
import { changeRoutes } from './changes.ts';
import { claimRoutes } from './claims.ts';
import { deadJobRoutes } from './dead-jobs.ts';
import { escalationRoutes } from './escalations.ts';
import { jobRoutes } from './jobs.ts';
import { leaseRoutes } from './leases.ts';
import { logRoutes } from './log.ts';
import { outboxRoutes } from './outbox.ts';
import { queueRoutes } from './queues.ts';
import type { Route } from './route.ts';
import { scheduleRoutes } from './schedules.ts';
import { serviceRoutes } from './service.ts';
import { statsRoutes } from './stats.ts';
import { stepRoutes } from './steps.ts';

/** The routes that every deployment has: the API and the board. */
export const ROUTES: readonly Route[] = [
  ...serviceRoutes,
  ...jobRoutes,
  ...stepRoutes,
  ...claimRoutes,
  ...leaseRoutes,
  ...logRoutes,
  ...changeRoutes,
  ...queueRoutes,
  ...statsRoutes,
  ...deadJobRoutes,
  ...escalationRoutes,
  ...scheduleRoutes,
  ...outboxRoutes,
  ...BOARD_ROUTES,
];
