import type { Scene } from '../scene.ts';
import { CHILD_SCENES } from './children.ts';
import { DELIVERY_SCENES } from './deliveries.ts';
import { EVENT_SCENES } from './events.ts';
import { KEY_SCENES } from './keys.ts';
import { LEASE_SCENES } from './leases.ts';
import { LIMIT_SCENES } from './limits.ts';
import { OPERATION_SCENES } from './operations.ts';
import { STEP_SCENES } from './steps.ts';

export const SCENES: ReadonlyMap<string, Scene> = new Map(
  [
    LEASE_SCENES,
    KEY_SCENES,
    STEP_SCENES,
    CHILD_SCENES,
    LIMIT_SCENES,
    EVENT_SCENES,
    DELIVERY_SCENES,
    OPERATION_SCENES,
  ].flatMap(Object.entries),
);

/** One or two scenes of each subject, for the release group. */
export const SHORT_SCENES = [
  'crashed',
  'key_last',
  'dedup_dead',
  'signal',
  'dead_child_fail',
  'limit_free',
  'outbox_late',
  'inbox',
  'schedule',
];
