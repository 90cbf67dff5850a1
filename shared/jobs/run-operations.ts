import type { SqlOptions } from '../ports.ts';
import type { CompleteOutcome } from '../queue/leases/complete-outcome.ts';
import type { CompleteInput } from '../queue/leases/complete.ts';
import type { DeclineInput } from '../queue/leases/decline.ts';
import type { EscalateInput, EscalateOutcome } from '../queue/leases/escalate.ts';
import type { FailOutcome } from '../queue/leases/fail-outcome.ts';
import type { FailInput } from '../queue/leases/fail.ts';
import type { GiveBackOutcome } from '../queue/leases/given-back.ts';
import type { HeartbeatInput, HeartbeatOutcome } from '../queue/leases/heartbeat.ts';
import type { SnoozeInput } from '../queue/leases/snooze.ts';
import type { StepStore } from './steps/step-store.ts';

/** The calls to the queue while a job runs. A call may reject with its outcome unknown. Each is safe to repeat. */
export interface RunOperations {
  heartbeat(input: HeartbeatInput, options?: SqlOptions): Promise<HeartbeatOutcome>;
  complete(input: CompleteInput, options?: SqlOptions): Promise<CompleteOutcome>;
  fail(input: FailInput, options?: SqlOptions): Promise<FailOutcome>;
  decline(input: DeclineInput, options?: SqlOptions): Promise<FailOutcome>;
  escalate(input: EscalateInput, options?: SqlOptions): Promise<EscalateOutcome>;
  snooze(input: SnoozeInput, options?: SqlOptions): Promise<GiveBackOutcome>;
  /** Undefined in pull workers, because the HTTP API has no calls for steps. */
  readonly steps?: StepStore;
}
