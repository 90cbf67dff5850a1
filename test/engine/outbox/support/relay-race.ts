import { fork, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import type pg from 'pg';

import type { Receiver } from '../../../support/receiver.ts';
import { appendMany, pendingCount } from './outbox.ts';
import type { RelayProcessOptions } from './relay-process.ts';

export interface RelayRaceInput {
  readonly pool: pg.Pool;
  /** Token of the `/sql` endpoint that the relays use. */
  readonly connectionString: string;
  readonly receiver: Receiver;
  readonly key: string;
  readonly relays: number;
  readonly aggregates: number;
  readonly eventsPerAggregate: number;
  /** Each time this many more requests have arrived, one relay is killed and another is started. */
  readonly killEvery: number;
  readonly kills: number;
  /** Leases end with the invocation, so a killed relay keeps its shard for at most this long. */
  readonly invocationMs: number;
  readonly maxRequests?: number | undefined;
  readonly progress?: (line: string) => void;
}

export interface RelayRaceReport {
  readonly requests: number;
  readonly events: number;
  /** Number of repeated requests for the same event. */
  readonly duplicates: number;
  readonly kills: number;
  /** Aggregates whose events are missing, or first arrived in the wrong order. */
  readonly disordered: readonly string[];
  /** Number of requests with an invalid signature. */
  readonly unsigned: number;
  readonly milliseconds: number;
}

interface Envelope {
  readonly aggregateid: string;
  readonly aggregateversion: string;
}

/**
 * Relays in their own processes publish a backlog to a receiver in another process. Some relays are killed with SIGKILL
 * while they publish. Ends when no events wait.
 */
export async function relayRace(input: RelayRaceInput): Promise<RelayRaceReport> {
  const { pool, receiver, aggregates, eventsPerAggregate } = input;
  for (let i = 0; i < aggregates; i += 1) await appendMany(pool, `race ${i}`, eventsPerAggregate);
  const startedAt = Date.now();
  const relays = Array.from({ length: input.relays }, () => startRelay(input));
  let kills = 0;
  try {
    while ((await pendingCount(pool)) > 0) {
      await pause(20);
      input.progress?.(`${receiver.received.length} requests, ${kills} kills`);
      if (kills >= input.kills || receiver.received.length < input.killEvery * (kills + 1)) {
        continue;
      }
      const victim = relays.shift();
      if (victim !== undefined) await kill(victim);
      relays.push(startRelay(input));
      kills += 1;
    }
  } finally {
    await Promise.all(relays.map(kill));
  }
  return report(input, kills, Date.now() - startedAt);
}

function startRelay({
  connectionString,
  receiver,
  key,
  invocationMs,
  maxRequests,
}: RelayRaceInput): ChildProcess {
  const file = fileURLToPath(new URL('./relay-process.ts', import.meta.url));
  const options: RelayProcessOptions = {
    connectionString,
    url: receiver.url('/events'),
    key,
    invocationMs,
    maxRequests,
  };
  return fork(file, [JSON.stringify(options)], {
    execArgv: ['--experimental-strip-types', '--no-warnings'],
  });
}

/** Sends SIGKILL, so that no clean-up code runs. */
async function kill(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  const exited = once(child, 'exit');
  child.kill('SIGKILL');
  await exited;
}

function report(input: RelayRaceInput, kills: number, milliseconds: number): RelayRaceReport {
  const { received } = input.receiver;
  const seen = new Set<string>();
  const firsts = new Map<string, number[]>();
  for (const { headers, body } of received) {
    const id = String(headers['webhook-id']);
    if (seen.has(id)) continue;
    seen.add(id);
    const event = JSON.parse(Buffer.from(body, 'base64').toString()) as Envelope;
    const versions = firsts.get(event.aggregateid) ?? [];
    versions.push(Number(event.aggregateversion));
    firsts.set(event.aggregateid, versions);
  }
  const disordered = Array.from({ length: input.aggregates }, (_, i) => `race ${i}`).filter(
    (name) => {
      const versions = firsts.get(name) ?? [];
      return (
        versions.length !== input.eventsPerAggregate ||
        versions.some((version, at) => version !== at + 1)
      );
    },
  );
  return {
    requests: received.length,
    events: seen.size,
    duplicates: received.length - seen.size,
    kills,
    disordered,
    unsigned: received.filter(({ verdicts }) => verdicts.some((one) => one !== 'verified')).length,
    milliseconds,
  };
}
