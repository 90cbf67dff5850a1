import type { Sql, SqlRow, SqlValue } from '../../shared/lib/ports.ts';
import type { PublishedEvent } from '../../shared/outbox/events.ts';
import type { PublishOutcome } from '../../shared/outbox/publish.ts';
import { relayPass } from '../../shared/outbox/relay.ts';
import type { RelayReport } from '../../shared/outbox/relay.ts';
import { ManualClock } from './manual-clock.ts';
import { RecordingLog } from './recording-log.ts';

interface Acknowledgement {
  readonly results: readonly { readonly id: string; readonly outcome: string }[];
  readonly more: boolean;
}

/** Runs a pass of the relay with a fake database and a fake receiver. Events are named `aggregate/version`. */
export interface ScriptedRelay {
  readonly time: ManualClock;
  readonly log: RecordingLog;
  /** Ids of the events that were sent, in order. */
  readonly sent: string[];
  readonly acknowledgements: Acknowledgement[];
  readonly claims: { readonly claimId: string; readonly leaseSeconds: number }[];
  closed: number;
  /** Time until a claim is answered, in milliseconds. */
  claimMs: number;
  publish: (event: PublishedEvent, signal: AbortSignal) => Promise<PublishOutcome>;
  acknowledgeAs: 'acknowledged' | 'lease_lost';
  sharesConnection?: true;
  start(
    options?: { invocationMs?: number } & Partial<Parameters<typeof relayPass>[1]>,
  ): Promise<RelayReport>;
}

/** @param batches the events that each claim returns */
export function scriptedRelay(batches: readonly (readonly string[])[]): ScriptedRelay {
  const time = new ManualClock();
  const log = new RecordingLog();
  const waiting = [...batches];
  let ids = 0;
  const relay: ScriptedRelay = {
    time,
    log,
    sent: [],
    acknowledgements: [],
    claims: [],
    closed: 0,
    claimMs: 0,
    publish: async () => ({ outcome: 'published' }),
    acknowledgeAs: 'acknowledged',
    start: ({ invocationMs = 60_000, ...input } = {}) =>
      relayPass(
        {
          sql,
          clock: time,
          timer: time.timer,
          log,
          ids: { uuidv7: () => `id-${(ids += 1)}` },
          publisher: {
            ...(relay.sharesConnection && { sharesConnection: true }),
            publish: (event, options) => {
              relay.sent.push(event.id);
              return relay.publish(event, options.signal);
            },
            close: async () => {
              relay.closed += 1;
            },
          },
        },
        {
          invocationEndsAt: time.now() + invocationMs,
          maxAttempts: 3,
          ...input,
        },
      ),
  };
  const sql: Sql = {
    query: async <Row extends SqlRow>(text: string, values: readonly SqlValue[]) =>
      answer(text, values) as Row[],
  };
  function answer(text: string, values: readonly SqlValue[]): SqlRow[] {
    if (text.includes('claim_events')) {
      const [, claimId, leaseSeconds] = values;
      relay.claims.push({ claimId: String(claimId), leaseSeconds: Number(leaseSeconds) });
      const batch = waiting.shift() ?? [];
      time.jump(relay.claimMs);
      return batch.map((id) => claimedRow(id, Number(leaseSeconds), waiting.length > 0));
    }
    const read = (name: string) =>
      values[Number(new RegExp(`p_${name} => \\$(\\d+)`).exec(text)?.[1]) - 1];
    const results = JSON.parse(String(read('results'))) as Acknowledgement['results'];
    relay.acknowledgements.push({ results, more: read('more') === true });
    const count = (word: string): number =>
      results.filter(({ outcome }) => outcome === word).length;
    return [
      {
        outcome: relay.acknowledgeAs,
        published: count('published'),
        failed: count('failed'),
        quarantined: count('rejected'),
      },
    ];
  }
  return relay;
}

function claimedRow(id: string, leaseSeconds: number, more: boolean): SqlRow {
  const [aggregateId, version] = id.split('/');
  return {
    shard: 3,
    fencing_token: '7',
    lease_remaining_ms: String(leaseSeconds * 1000),
    event_id: id,
    aggregate_type: 'order',
    aggregate_id: aggregateId,
    version,
    type: 'order.placed',
    schema_version: 1,
    payload_json: 'null',
    headers: {},
    occurred_at: new Date(0),
    created_at: new Date(0),
    attempt: 1,
    more_due: more,
  };
}
