/**
 * Simulated time around a real database. `Date`, the product's timers and the database's clock all show the time of the latest
 * event, and one event runs at a time. So an outage of half an hour takes a moment.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import pg from 'pg';
import { onTestFinished, vi } from 'vitest';

import { replaceDate } from '../../../../functions/testing/replace-date.ts';
import { createSql, createTypeParsers } from '../../../../shared/database/driver.ts';
import { DatabaseFailure } from '../../../../shared/database/errors.ts';
import type { SqlValue } from '../../../../shared/lib/ports.ts';
import { webClock, webRandom, webTimer } from '../../../../shared/lib/web-ports.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import type { Fixture } from '../../../support/fixture.ts';
import { trackRealWork } from '../../../support/real-work.ts';
import { RecordingLog } from '../../../support/recording-log.ts';

export const DATABASE_FAULTS = ['refuses', 'hangs', 'read-only'] as const;
/** The host rejects requests for a wake-up, or for a function. Or it accepts the latter, and starts nothing for now. */
export const HOST_FAULTS = ['timer fails', 'launch fails', 'throttled'] as const;

export interface Fault {
  readonly kind: (typeof DATABASE_FAULTS | typeof HOST_FAULTS)[number];
  readonly from: number;
  readonly until: number;
}

interface SimulatedEvent {
  readonly at: number;
  readonly run: (client: pg.PoolClient) => unknown;
  /** `script`: what users will do. `timer`: a wake-up that the host has stored. The others belong to running functions. */
  readonly kind: 'script' | 'timer' | 'function' | 'statement';
}

/** Each routine of a poll reads the clock. This stops a session at its nth reading, so that another one can commit there. */
export const BREAKPOINT = `
  create or replace function test_clock.ahead_us() returns bigint stable language plpgsql as $$
  begin
    if current_setting('test.readings', true) > '0' then
      if set_config('test.readings', (current_setting('test.readings')::int - 1)::text, false) = '0' then
        raise notice 'stopped';
        perform pg_advisory_xact_lock_shared(1);
      end if;
    end if;
    return test_clock.read('test_clock.offset_us') + test_clock.read('test_clock.added_jobs');
  end $$`;

export type World = Awaited<ReturnType<typeof createWorld>>;

/** @param db a fixture in which `BREAKPOINT` has run */
export async function createWorld(db: Fixture, seed: number) {
  const [main, second] = [await db.pool.connect(), await db.pool.connect()];

  const random = new SeededRandom(seed);
  const log = new RecordingLog();
  const faults: Fault[] = [];
  const silenced: string[] = [];
  /** How many slots were passed on, and which of these hand-overs gets lost. */
  const handOvers = { count: 0, lost: 0 };
  const events = new Set<SimulatedEvent>();
  // A whole hour, so that the seed decides where crons and grids fall, and not the time of day.
  const start = Math.ceil(Date.now() / 3_600_000 + 1) * 3_600_000;
  let now = start;

  const after = (
    ms: number,
    run: SimulatedEvent['run'],
    kind: SimulatedEvent['kind'] = 'function',
  ) => {
    const event = { at: now + Math.max(0, Math.ceil(ms)), run: AsyncLocalStorage.bind(run), kind };
    events.add(event);
    return () => void events.delete(event);
  };
  const getFault = (kind: Fault['kind']) =>
    faults.find((fault) => fault.kind === kind && fault.from <= now && now < fault.until);

  const restoreDate = replaceDate(() => now);
  const realTimer = { ...webTimer };
  Object.assign(webTimer, {
    after: (ms: number, fire: () => unknown) => after(ms, () => void fire()),
    turn: () => new Promise((resolve) => after(0, resolve)),
  });
  vi.spyOn(webRandom, 'next').mockImplementation(() => random.next());
  const untilSettled = trackRealWork();
  onTestFinished(async () => {
    restoreDate();
    Object.assign(webTimer, realTimer);
    for (const client of [second, main])
      await client
        .query('reset all; select pg_advisory_unlock_all()')
        .finally(() => client.release());
  });

  const execute = async (client: pg.PoolClient, text: string, values: readonly SqlValue[]) => {
    if (getFault('refuses')) throw Object.assign(new Error('Refused.'), { code: 'ECONNREFUSED' });
    const isPoll = client === main && text.includes('leasehold.next_wake(');
    const rival = isPoll ? [...events].find(({ kind }) => kind === 'statement') : undefined;
    await client.query(
      `set transaction read write; set test.readings = 0;
       select test_clock.advance(greatest(to_timestamp(${now / 1000}) - clock_timestamp(), '0'));
       set default_transaction_read_only = ${getFault('read-only') !== undefined};
       set test.readings = ${rival ? random.between(1, random.pick([4, 30])) : 0}`,
    );
    const send = () =>
      client.query<object>({ text, values: [...values], types: createTypeParsers(pg.types) });
    return (await (rival ? withCommitInside(send, rival) : send())).rows;
  };
  const withCommitInside = async <Result>(send: () => Promise<Result>, rival: SimulatedEvent) => {
    await second.query('select pg_advisory_lock(1)');
    const stopped = new Promise((resolve) => main.once('notice', resolve));
    const polling = send();
    await Promise.race([stopped, polling.catch(() => undefined)]);
    main.removeAllListeners('notice');
    events.delete(rival);
    await rival.run(second);
    await second.query('select pg_advisory_unlock(1)');
    return await polling;
  };
  /** The product's own driver, with 30 to 100 ms per statement. */
  const sql = createSql(
    (text, values) =>
      new Promise((resolve, reject) => {
        const respond = (end: () => void) => after(random.between(15, 50), end);
        const fail = (error: unknown) =>
          reject(new DatabaseFailure(error, { abortedByUs: false, redact: String }));
        const arrive = (client: pg.PoolClient) =>
          execute(client, text, values).then(
            (rows) => respond(() => resolve(rows)),
            (error: unknown) => respond(() => fail(error)),
          );
        const isLost =
          getFault('hangs') ?? silenced.some((id) => JSON.stringify(values).includes(id));
        if (!isLost) after(random.between(15, 50), arrive, 'statement');
      }),
    { clock: webClock, timer: webTimer, random, log },
  );

  return {
    start,
    random,
    log,
    sql,
    pool: db.pool,
    faults,
    getFault,
    after,
    /** From now on, no statement about this job arrives, so its lease expires. */
    silence: (jobId: string) => void silenced.push(jobId),
    handOvers,
    /** Counts the task if it is a hand-over, and returns true if the host loses it without a word. */
    isLost: (task: object): boolean =>
      'is_passed' in task && (handOvers.count += 1) === handOvers.lost,
    /** What the host would bill. */
    bill: { writes: 0, objectRequests: 0, invocations: 0, dispatcherMs: 0 },
    /** A request to one of the host's own APIs. */
    callHost: async (fault?: Fault['kind']): Promise<void> => {
      await webTimer.sleep(random.between(5, 40));
      if (fault && getFault(fault)) throw new Error(`The host's ${fault}.`);
    },
    /** How long a function takes to start. */
    getStartMs: () =>
      (getFault('throttled')?.until ?? now) -
      now +
      random.between(10, random.pick([200, 200, 900])),
    /** How many wake-ups the host has stored. */
    countWakeUps: () => [...events].filter(({ kind }) => kind === 'timer').length,
    /** The time of the host's next wake-up. Undefined: a function runs, and may yet set one. */
    getWakeUpIfIdle: (): number | undefined => {
      const own = [...events].filter(({ kind }) => kind !== 'script');
      if (own.some(({ kind }) => kind !== 'timer')) return undefined;
      return Math.min(...own.map(({ at }) => at));
    },
    /** @param beforePause called whenever nothing will happen for a while, with the time of the next event */
    runUntil: async (time: number, beforePause?: (until: number) => Promise<void>) => {
      for (;;) {
        await untilSettled();
        let next: SimulatedEvent | undefined;
        for (const event of events) if (event.at < (next?.at ?? time)) next = event;
        const at = next?.at ?? time;
        if (at - now > 600) await beforePause?.(at);
        now = at;
        if (next === undefined) return;
        events.delete(next);
        await next.run(main);
      }
    },
  };
}
