/** Runs one pass of the relay with a fake database and a fake receiver, and with a clock that the test moves. */
import { describe, expect, test } from 'vitest';

import { settle } from '../../support/manual-clock.ts';
import { scriptedRelay } from '../../support/scripted-relay.ts';
import { deferred } from '../../support/scripted-run.ts';

const failed = { outcome: 'failed', error: { code: 'x', message: 'X.' } } as const;

describe('publishing events', () => {
  test('the events of one aggregate are sent one by one, and up to five aggregates at the same time', async () => {
    const names = ['a', 'b', 'c', 'd', 'e', 'f', 'g'];
    const relay = scriptedRelay([names.flatMap((name) => [`${name}/1`, `${name}/2`])]);
    const inFlight = new Set<string>();
    let most = 0;
    relay.publish = async ({ aggregateId }) => {
      expect(inFlight).not.toContain(aggregateId);
      inFlight.add(aggregateId);
      most = Math.max(most, inFlight.size);
      await relay.time.timer.sleep(10);
      inFlight.delete(aggregateId);
      return { outcome: 'published' };
    };
    const pass = relay.start();
    await relay.time.advance(100);
    expect(await pass).toMatchObject({ batches: 1, published: 14, ended: 'empty' });
    expect(most).toBe(5);
    for (const name of names) {
      expect(relay.sent.filter((id) => id.startsWith(name))).toEqual([`${name}/1`, `${name}/2`]);
    }
    expect(relay.closed).toBe(1);
  });

  test('after a failed event, later events of its aggregate are not sent', async () => {
    const relay = scriptedRelay([['a/1', 'b/1', 'a/2', 'b/2', 'a/3']]);
    relay.publish = async ({ id }) => (id === 'a/2' ? failed : { outcome: 'published' });
    expect(await relay.start()).toMatchObject({ published: 3, failed: 1 });
    expect(relay.sent).not.toContain('a/3');
    expect(relay.acknowledgements[0]?.results.map(({ id }) => id).toSorted()).toEqual([
      'a/1',
      'a/2',
      'b/1',
      'b/2',
    ]);
  });

  test('all batches of a pass use one lease and one claim id', async () => {
    const relay = scriptedRelay([['a/1'], ['a/2'], ['a/3']]);
    expect(await relay.start()).toMatchObject({ batches: 3, published: 3, ended: 'empty' });
    expect(relay.acknowledgements.map(({ more }) => more)).toEqual([true, true, false]);
    const claims = relay.claims.map(({ claimId }) => claimId);
    expect(new Set(claims.slice(0, 3)).size).toBe(1);
    expect(claims[3]).not.toBe(claims[0]);
  });

  test('a batch takes at most five seconds, so that a crash repeats only a little', async () => {
    const relay = scriptedRelay([Array.from({ length: 100 }, (_, i) => `a/${i + 1}`)]);
    relay.publish = async () => {
      await relay.time.timer.sleep(500);
      return { outcome: 'published' };
    };
    const pass = relay.start();
    await relay.time.advance(5000);
    expect(await pass).toMatchObject({ published: 10 });
  });

  test('a backlog is sent from eight shards at once, and whole batches if they share a connection', async () => {
    const toBatch = (shard: number) => Array.from({ length: 20 }, (_, i) => `${shard}-${i}/1`);
    for (const [sharesConnection, width] of [
      [undefined, 5],
      [true, 20],
    ] as const) {
      const relay = scriptedRelay(Array.from({ length: 16 }, (_, shard) => toBatch(shard)));
      Object.assign(relay, { sharesConnection });
      relay.publish = () => deferred<never>().promise;
      void relay.start();
      await settle();
      expect(relay.sent).toHaveLength(8 * width);
    }
  });

  test.each([
    ['at once', 0],
    ['slowly', 1500],
  ])(
    "a pass stays within the host's requests if the receiver answers %s, and records each send",
    async (_, ms) => {
      const relay = scriptedRelay(
        Array.from({ length: 50 }, (_all, n) => [`a${n}/1`, `b${n}/1`, `c${n}/1`]),
      );
      relay.publish = async () => {
        await relay.time.timer.sleep(ms);
        return { outcome: 'published' };
      };
      const report = await relay.time.runUntil(relay.start({ maxRequests: 40 }));
      expect(report).toMatchObject({ published: relay.sent.length, ended: 'time_up' });
      expect(relay.sent.length).toBeGreaterThan(3);
      expect(
        relay.sent.length + relay.claims.length + relay.acknowledgements.length,
      ).toBeLessThanOrEqual(40);
    },
  );
});

describe('faults of the publisher', () => {
  test('it throws: the event has failed, and the error text is not stored', async () => {
    const relay = scriptedRelay([['a/1', 'b/1']]);
    relay.publish = async ({ id }) => {
      if (id === 'a/1') throw new TypeError('https://user:hunter2@host');
      return { outcome: 'published' };
    };
    expect(await relay.start()).toMatchObject({ published: 1, failed: 1 });
    expect(JSON.stringify([relay.acknowledgements, relay.log.lines])).not.toContain('hunter2');
    expect(JSON.stringify(relay.acknowledgements)).toContain('publisher_failed');
  });

  test('it never answers: the batch ends after a second, and the event fails after 15', async () => {
    const relay = scriptedRelay([['a/1']]);
    relay.publish = () => deferred<never>().promise;
    const pass = relay.start();
    await relay.time.advance(15_000);
    expect(await pass).toMatchObject({ failed: 1 });
    expect(relay.acknowledgements).toMatchObject([
      { results: [{ id: 'a/1', outcome: 'sending' }] },
      { results: [{ id: 'a/1', outcome: 'failed', error: { code: 'timeout' } }] },
    ]);
  });

  test('it asks for a delay of a day: the event waits for an hour', async () => {
    const relay = scriptedRelay([['a/1']]);
    relay.publish = async () => ({ ...failed, retryAfterMs: 86_400_000 });
    await relay.start();
    expect(relay.acknowledgements[0]?.results).toMatchObject([{ retry_after_ms: 3_600_000 }]);
  });

  const names = Array.from({ length: 100 }, (_, i) => `${i}/1`);

  test('the receiver keeps failing: the pass ends early', async () => {
    const relay = scriptedRelay([names]);
    relay.publish = async () => failed;
    expect(await relay.start()).toMatchObject({ batches: 1, ended: 'receiver_away' });
    expect(relay.sent.length).toBeLessThan(60);
  });

  test('the receiver answers sometimes: the pass continues', async () => {
    const relay = scriptedRelay([names]);
    relay.publish = async ({ id }) => (id.endsWith('0/1') ? { outcome: 'published' } : failed);
    expect(await relay.start()).toMatchObject({ published: 10, failed: 90, ended: 'empty' });
  });

  test('the receiver hangs for all events: a process keeps a limited number of requests open', async () => {
    const relay = scriptedRelay(
      Array.from({ length: 200 }, (_, n) => names.slice(0, 5).map((id) => n + '-' + id)),
    );
    relay.publish = () => deferred<never>().promise;
    void relay.start();
    await relay.time.advance(14_000);
    expect(relay.sent).toHaveLength(100 + 8 * 5);
  });
});

describe('time limits and the lease', () => {
  test('a lost lease ends the pass', async () => {
    const relay = scriptedRelay([['a/1'], ['a/2']]);
    relay.acknowledgeAs = 'lease_lost';
    expect(await relay.start()).toMatchObject({ published: 0, ended: 'lease_lost' });
    expect(relay.sent).toEqual(['a/1']);
  });

  test('after a claim that took as long as its lease, no event is sent', async () => {
    const relay = scriptedRelay([['a/1']]);
    relay.claimMs = 30_000;
    await relay.start();
    expect(relay.sent).toEqual([]);
  });

  test('the lease ends with the function, and there is time left to mark the events', async () => {
    const relay = scriptedRelay([['a/1', 'a/2']]);
    relay.publish = async ({ id }) => {
      if (id === 'a/2') return await deferred<never>().promise;
      return { outcome: 'published' };
    };
    const pass = relay.start({ invocationMs: 6000 });
    await relay.time.advance(4000);
    // The second event counts as failed. Otherwise a short function would send it for ever.
    expect(await pass).toMatchObject({ published: 1, failed: 1 });
    expect(relay.claims[0]?.leaseSeconds).toBe(6);
  });

  test.each([3000, 10_000, 16_900, 17_100, 60_000])(
    'in a function of %i ms, a timeout is only held against an event that got its 15 seconds',
    async (invocationMs) => {
      const relay = scriptedRelay([['a/1']]);
      relay.publish = () => deferred<never>().promise;
      await relay.time.runUntil(relay.start({ invocationMs }));
      // The database doesn't hold a failure against the event if it comes with a delay.
      const [result] = relay.acknowledgements.at(-1)?.results ?? [];
      const isCutShort = invocationMs < 17_000;
      expect(result).toMatchObject({ error: { code: isCutShort ? 'out_of_time' : 'timeout' } });
      expect(Object.hasOwn(result ?? {}, 'retry_after_ms')).toBe(isCutShort);
    },
  );

  test('a pass takes no more batches after 20 seconds', async () => {
    const batches = Array.from({ length: 200 }, (_, i) => [`a/${i + 1}`]);
    const relay = scriptedRelay(batches);
    relay.publish = async () => {
      await relay.time.timer.sleep(200);
      return { outcome: 'published' };
    };
    const pass = relay.start();
    await relay.time.advance(25_000);
    expect(await pass).toMatchObject({ published: 100, ended: 'time_up' });
    expect(relay.acknowledgements.at(-1)?.more).toBe(false);
  });

  test('a shutdown starts no more sends, and marks the event that was in flight', async () => {
    const relay = scriptedRelay([['a/1', 'a/2', 'a/3']]);
    const stop = new AbortController();
    relay.publish = async ({ id }) => {
      if (id === 'a/2') stop.abort();
      return { outcome: 'published' };
    };
    const pass = relay.start({ isStopping: () => stop.signal.aborted });
    expect(await pass).toMatchObject({ published: 2, ended: 'time_up' });
    expect(relay.sent).toEqual(['a/1', 'a/2']);
    expect(relay.time.sleeping).toBe(0);
  });

  test('without events, a pass makes one query and writes no log line', async () => {
    const relay = scriptedRelay([]);
    expect(await relay.start()).toEqual({
      batches: 0,
      published: 0,
      failed: 0,
      quarantined: 0,
      ended: 'empty',
    });
    expect(relay.claims).toHaveLength(1);
    expect(relay.log.lines).toEqual([]);
  });
});
