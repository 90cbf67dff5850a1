/** The parts of an event that decide the state of a job. */
export interface LoggedEvent {
  readonly type: string;
  readonly fencing_token: string | null;
  /** `human` for events of a person who holds an escalated job. */
  readonly lane?: string | null;
  /** `dead` if a cancel has named that state. */
  readonly state?: string | null;
}

export interface ReplayedState {
  readonly state:
    'none' | 'pending' | 'running' | 'dead' | 'escalated' | 'held' | 'succeeded' | 'cancelled';
  readonly token: number;
  readonly manual_retries: number;
}

/** State of a job after each event of a person. */
const AFTER_HOLD: Readonly<Record<string, ReplayedState['state']>> = {
  heartbeat: 'held',
  completed: 'succeeded',
  retried: 'pending',
  released: 'escalated',
  lease_expired: 'escalated',
};

/**
 * Computes the state of a job from its log alone.
 *
 * @throws if an event cannot follow the one before it: a claim of a running job, a token that does not grow, or a
 *   report without a claim
 */
export function replay(events: readonly LoggedEvent[]): ReplayedState {
  let state: ReplayedState['state'] = 'none';
  let token = 0;
  let manualRetries = 0;
  const expect = (condition: boolean, event: LoggedEvent): void => {
    if (!condition)
      throw new Error(
        `${event.type} (token ${event.fencing_token}) cannot follow ${state} (token ${token})`,
      );
  };
  for (const event of events) {
    const eventToken = Number(event.fencing_token ?? 0);
    if (event.lane === 'human') {
      if (event.type === 'claimed') {
        expect(state === 'escalated' && eventToken === token + 1, event);
        state = 'held';
        token = eventToken;
        continue;
      }
      expect(state === 'held' && eventToken === token, event);
      const next = AFTER_HOLD[event.type];
      if (next === undefined) throw new Error(`unknown event of a person: ${event.type}`);
      state = next;
      manualRetries += Number(event.type === 'retried');
      continue;
    }
    switch (event.type) {
      case 'created':
        expect(state === 'none', event);
        state = 'pending';
        break;
      case 'claimed':
        expect(state === 'pending' && eventToken === token + 1, event);
        state = 'running';
        token = eventToken;
        break;
      case 'heartbeat':
      case 'progressed':
        expect(state === 'running' && eventToken === token, event);
        break;
      case 'cancel_requested':
        expect((state === 'running' || state === 'held') && eventToken === token, event);
        break;
      case 'completed':
        expect(state === 'running' && eventToken === token, event);
        state = 'succeeded';
        break;
      case 'failed':
      case 'snoozed':
      case 'released':
      case 'lease_expired':
        expect(state === 'running' && eventToken === token, event);
        state = 'pending';
        break;
      case 'dead':
        expect(state === 'pending', event);
        state = 'dead';
        break;
      case 'escalated':
        // The job has used all attempts, or its worker asks a person.
        expect(state === 'pending' || (state === 'running' && eventToken === token), event);
        state = 'escalated';
        break;
      case 'cancelled':
        // A job that was cancelled while it ran ends as cancelled, even if its attempt succeeded. It also ends as
        // cancelled if its worker asked a person.
        if (event.state === 'dead') expect(state === 'dead', event);
        else expect(state === 'pending' || state === 'succeeded' || state === 'escalated', event);
        state = 'cancelled';
        break;
      case 'retried':
        expect(state === 'dead' || state === 'escalated', event);
        state = 'pending';
        manualRetries += 1;
        break;
      case 'unparked':
      case 'edited':
        expect(state === 'pending', event);
        break;
      default:
        throw new Error(`unknown event ${event.type}`);
    }
  }
  return { state, token, manual_retries: manualRetries };
}
