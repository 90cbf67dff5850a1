/** The service as `wrangler deploy` uploads it, in workerd. */
import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, inject, onTestFinished, test } from 'vitest';
import { METRICS_CACHE_MS } from '../../../../shared/lib/limits.ts';
import { startBroker, stored } from '../../../proofs/brokers/support/broker.ts';
import { withBroker } from '../../../proofs/brokers/support/with-broker.ts';
import { view } from '../../../engine/history/support/viewer.ts';
import { appendMany, expireShards, pendingCount } from '../../../engine/outbox/support/outbox.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import { auditDatabase } from '../../../support/audit.ts';
import { serviceSuite, TEST_JOB, useReceiver } from '../../acceptance/service-suite.ts';
import { createApi } from '../../support/api.ts';
import { serviceOnCloudflare } from '../../support/cloudflare/host.ts';
import { POLLING, useHost, type Shop } from '../../support/deploy.ts';

/** Longer than any test. The statement waits until its sender is gone. */
const HELD = { kind: 'delay', ms: 60_000 } as const;
const PULLED_JOB = { queue: 'pulled', type: 'write', payload: null };
const CRON_ONLY = { TUNING: JSON.stringify({ insertPokes: false, timedWakes: false }) };

const receiver = await useReceiver();
const deploy = useHost(serviceOnCloudflare(inject('worker')));
const deployTuned = useHost(serviceOnCloudflare(inject('tunedWorker')));

describe('C.1 C.6 the service on Cloudflare', { timeout: 60_000 }, () => {
  const usual = { variables: receiver.variables };
  serviceSuite(() => deploy(usual), receiver);

  test('a request that its client cancels halfway harms no other request of the isolate', async () => {
    const { api, host, db, finish } = await deploy(usual);
    const held = host.endpoint.faults.next(HELD, { match: /leasehold\.enqueue/ });
    const client = new AbortController();
    const cancelled = fetch(`${api.url}/v1/jobs`, {
      method: 'POST',
      headers: { authorization: `Bearer ${await api.token()}`, 'content-type': 'application/json' },
      body: JSON.stringify(TEST_JOB),
      signal: client.signal,
    });
    await held.fired;
    client.abort();
    await expect(cancelled).rejects.toThrow('aborted');

    await api.enqueue(TEST_JOB);
    await Promise.all(Array.from({ length: 25 }, () => api.enqueue(TEST_JOB)));
    await finish();
    await auditDatabase(db.pool, 'test');
  });

  test('a Worker is production by default, and runs no job in a database of another environment', async () => {
    const { api, host, select } = await deploy(usual);
    await select(`select leasehold.adopt('staging', p_discard => false, p_force => true)`);
    await host.kill();
    const id = await api.enqueue(TEST_JOB);
    const poked = await api.send('POST', '/v1/work', { queue: TEST_JOB.type });
    expect(await poked.json()).toMatchObject({ code: 'environment_mismatch' });
    expect(await api.job(id)).toMatchObject({ state: 'queued' });
  });

  test('a caller that sends too many requests gets 429 from the binding, and other callers do not', async () => {
    const rateLimits = { LEASEHOLD_RATE_LIMIT: { limit: 3, period: 60 } } as const;
    const { db } = await deploy(usual);
    const limited = await serviceOnCloudflare({ ...inject('worker'), rateLimits }).install();
    onTestFinished(() => limited.remove());
    const host = await limited.start({ databaseUrl: db.pgUrl, observerUrl: '' });
    onTestFinished(() => host.stop());
    const api = createApi(host);
    const ask = async (subject: string) =>
      await api.send('GET', '/v1/queues', undefined, {
        authorization: `Bearer ${await api.token(subject)}`,
      });

    // A new minute may start during the test. Then the count starts again.
    const responses: Response[] = [];
    while (responses.length < 8) responses.push(await ask('wild'));
    expect(responses[0]?.status).toBe(200);
    expect(responses.find(({ status }) => status === 429)?.headers.get('retry-after')).toBe('10');
    expect((await ask('calm')).status).toBe(200);
  });
});

describe('C.6 the cron of wrangler.toml', { timeout: 300_000 }, () => {
  const IN_SQL = { ...TEST_JOB, queue: TEST_JOB.type };
  /** Waits until no tick runs, and the timer won't start one for this long. */
  const untilQuietFor = (ms: number, { host }: Shop) =>
    expect
      .poll(async () => Number((await host.wakeUps())[0]) - Date.now(), {
        ...POLLING,
        timeout: 90_000,
      })
      .toBeGreaterThan(ms);

  test('starts a job that was added in SQL each time, even just after another tick', async () => {
    const service = await deploy();
    for (let cron = 1; cron <= 3; cron += 1) {
      // `finish` gives up before the timer fires, so only the cron can start the job.
      await untilQuietFor(POLLING.timeout, service);
      const id = await addJob(service.db.sql, IN_SQL);
      await service.host.fireCron();
      await service.finish();
      expect(await service.api.job(id)).toMatchObject({ state: 'succeeded', attempt: 1 });
    }
  });

  test('lets an idle database sleep with LEASEHOLD_SAFETY_SWEEP_MINUTES = "60", and a POST still starts its job', async () => {
    const service = await deploy({ variables: { LEASEHOLD_SAFETY_SWEEP_MINUTES: '60' } });
    const { api, host, select, finish } = service;
    await untilQuietFor(50 * 60_000, service);
    await expect
      .poll(() => select(`select leasehold.last_maintenance('tick')`), POLLING)
      .not.toEqual([null]);
    const observe = async () => [await host.wakeUps(), host.endpoint.requests];

    const before = await observe();
    for (let minute = 1; minute < 60; minute += 1) await host.fireCron();
    expect(await observe()).toEqual(before);

    await api.enqueue(TEST_JOB);
    await finish();
  });
});

describe('without pokes and without a timer', { timeout: 60_000 }, () => {
  const deployQuiet = () => deployTuned({ variables: { ...receiver.variables, ...CRON_ONLY } });

  test('S1.16 the cron alone starts every job, once; crash test (i)', async () => {
    const { api, host, select, finish } = await deployQuiet();
    await api.call('POST', '/v1/jobs/batch', { jobs: Array.from({ length: 5 }, () => TEST_JOB) });
    expect(await select('select 1 from leasehold.attempts')).toEqual([]);
    await host.fireCron();
    await finish();
    expect(await select('select 1 from leasehold.attempts')).toHaveLength(5);
  });

  /** `sent` has the positions of the three events, in the order of their arrival. */
  test.for([
    { point: 'before it sends', unheard: /leasehold\.claim_events/, sent: [0, 1, 2] },
    { point: 'while the receiver works', sent: [0, 0, 1, 2] },
    { point: 'before its mark', held: /leasehold\.acknowledge_events/, sent: [0, 1, 2, 0, 1, 2] },
    { point: 'after its mark', unheard: /leasehold\.acknowledge_events/, sent: [0, 1, 2] },
  ])(
    'S4.3 if the relay is killed $point, the next one sends the rest, with the same ids; boundary test (c)',
    async ({ unheard, held = unheard, sent }) => {
      const { host, db, select } = await deployQuiet();
      const { faults } = host.endpoint;
      const { respond } = receiver;
      if (unheard) faults.next({ kind: 'drop_after_commit' }, { match: unheard });
      let isReached = false;
      const reach = (): void => void (isReached = true);
      if (held) void faults.next(HELD, { match: held }).fired.then(reach);
      else receiver.respond = reach;
      // In one commit, because the last claim of the previous test's relay could take the first event alone.
      await appendMany(db.pool, '42', 3);
      const newest = 'select id from leasehold.outbox_events order by version desc limit 3';
      const ids = (await select<string>(newest)).toReversed();
      // The cron launches the relay at most once a second.
      const afterCron = (read: () => unknown) =>
        expect.poll(() => host.fireCron().then(read), { ...POLLING, interval: 250 });

      await afterCron(() => isReached).toBe(true);
      await host.kill();
      receiver.respond = respond;
      await expireShards(db.pool);
      await afterCron(() => pendingCount(db.pool)).toBe(0);
      expect(receiver.received.map(({ id }) => ids.indexOf(id))).toEqual(sent);
    },
  );

  test('S2.7 one durable object reads the log: 200 viewers cause as many reads as one, and it stops after the last', async () => {
    const { api, host } = await deployQuiet();
    const countReads = async (during: () => Promise<unknown>): Promise<number> => {
      const before = host.endpoint.requests;
      await during();
      return host.endpoint.requests - before;
    };
    // The number of streams per person is limited.
    const watch = async (person: number, lastEventId?: string) => {
      const { body } = await api.send('GET', '/v1/events/stream', undefined, {
        authorization: `Bearer ${await api.token(`viewer-${person}`)}`,
        ...(lastEventId !== undefined && { 'last-event-id': lastEventId }),
      });
      const viewer = view(body as ReadableStream<Uint8Array>, { lastEventId });
      onTestFinished(() => viewer.leave());
      await viewer.until(({ messages }) => messages.length > 0);
      return viewer;
    };
    const viewers = [await watch(0)];
    const addFive = async (): Promise<void> => {
      for (let round = 0; round < 5; round += 1) {
        const id = await api.enqueue(PULLED_JOB);
        await Promise.all(viewers.map((viewer) => viewer.sees(id)));
      }
    };

    await addFive(); // This also loads the schema.
    // A new feed polls until no isolate can be muted. Then an open dashboard lets the database sleep.
    await expect.poll(() => countReads(() => sleep(1500)), POLLING).toBe(0);
    const alone = await countReads(addFive);
    const join = async () =>
      viewers.push(...(await Promise.all(Array.from({ length: 199 }, (_, at) => watch(at + 1)))));
    // Overviews are sent at fixed times, so some may become due meanwhile.
    expect(await countReads(join)).toBeLessThanOrEqual(1);
    expect(await countReads(addFive)).toBeLessThanOrEqual(alone + 3);

    await Promise.all(viewers.map(async (viewer) => await viewer.leave()));
    const missed = await api.enqueue(PULLED_JOB);
    const back = await watch(0, viewers[0]?.lastEventId());
    await back.sees(missed);
    expect(back.events.map((event) => event.job_id)).toEqual([missed]);

    // The platform may tell the object late that its last viewer is gone.
    await back.leave();
    viewers.length = 0;
    await expect.poll(() => countReads(addFive), POLLING).toBe(5);
    // The jobs stay, so the next test gets a new deployment. It would count a late read of this feed.
  });

  test('S1.19 the durable object caches the metrics, until a change is old enough', async () => {
    const { api, host } = await deployQuiet();
    const countDue = async (query = ''): Promise<string | undefined> => {
      const metrics = await (await api.send('GET', `/metrics${query}`)).text();
      return /^leasehold_jobs\{queue="pulled",state="queued"\} (\d+)/m.exec(metrics)?.[1];
    };
    await api.enqueue(PULLED_JOB);
    expect(await countDue('?fresh=1')).toBe('1');
    await api.enqueue(PULLED_JOB);
    const before = host.endpoint.requests;
    await expect.poll(() => countDue(), { timeout: 3 * METRICS_CACHE_MS, interval: 250 }).toBe('2');
    expect(host.endpoint.requests).toBe(before + 1);

    host.endpoint.faults.next({ kind: 'sql_error', code: 'XX000' });
    const failed = await api.send('GET', '/metrics?fresh=1');
    expect(await failed.json()).toMatchObject({ status: 500, code: 'database_error' });
  });
});

withBroker('the outbox of a Worker', () => {
  test('S4.3 the relay publishes to NATS over a WebSocket, and logs no token', async () => {
    const broker = await startBroker(['authorization { token: "hush" }'], 'hush');
    onTestFinished(() => broker.close());
    const manager = await broker.manage();
    await manager.streams.add({ name: 'SHOP', subjects: ['shop.>'] });
    const target = {
      url: broker.server.webSocketUrl,
      token: 'hush',
      prefix: 'shop',
      allowHttp: true,
    };
    const { api, host, db } = await deployTuned({
      variables: { TUNING: JSON.stringify({ broker: target }) },
    });
    const event = { aggregate_type: 'order', aggregate_id: '1', type: 'placed' };

    for (const payload of [1, 2, 3]) {
      await api.call('POST', '/v1/outbox/events', { ...event, payload });
    }
    await expect.poll(() => pendingCount(db.pool), POLLING).toBe(0);
    expect((await stored(manager, 'SHOP')).map(({ text }) => text)).toEqual(['1', '2', '3']);

    await broker.server.kill();
    await api.call('POST', '/v1/outbox/events', { ...event, payload: 4 });
    await expect.poll(() => host.output(), POLLING).toMatch(/"relayed".*"failed":1/);
    expect(await pendingCount(db.pool)).toBe(1);
    expect(host.output()).not.toContain('hush');
  }, 60_000);
});
