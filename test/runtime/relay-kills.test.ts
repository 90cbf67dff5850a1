/**
 * The process of the relay is killed with SIGKILL at each critical point, and another process continues. Uses real
 * workerd, the deployed bundle, real Postgres, and a receiver in its own process that checks every signature.
 */
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { appendRounds, clearOutbox, expireShards, publishedIds } from '../outbox/support/outbox.ts';
import { SIGNING_KEY, startReceiver, type Receiver } from '../support/receiver.ts';
import { createDeployment, type DeployedWorker, type Deployment } from '../support/deployment.ts';

/** Longer than any test. The statement waits until the process that sent it is dead. */
const HELD_MS = 60_000;

let deployment: Deployment;
let receiver: Receiver;

beforeAll(async () => {
  deployment = await createDeployment();
  receiver = await startReceiver([SIGNING_KEY]);
});
beforeEach(async () => {
  await clearOutbox(deployment.database.pool);
  receiver.received.length = 0;
  await receiver.answer({ status: 200 });
});
afterEach(() => deployment.endpoint.faults.clear());
afterAll(async () => {
  await deployment.close();
  await receiver.close();
});

const start = (): Promise<DeployedWorker> =>
  deployment.start({
    LEASEHOLD_OUTBOX_TARGET_URL: receiver.url('/events'),
    LEASEHOLD_OUTBOX_SECRETS: SIGNING_KEY,
    LEASEHOLD_PUSH_ALLOW_HTTP: 'on',
  });

/** Event ids in order of arrival, including repeats. */
const received = (): string[] =>
  receiver.received.map(({ headers }) => String(headers['webhook-id']));

/** Appends three events to one aggregate, and lets a Worker publish them. */
async function relayed(): Promise<{ readonly ids: string[]; readonly worker: DeployedWorker }> {
  const rounds = await appendRounds(deployment.database.sql, ['42'], 3);
  const worker = await start();
  void worker.runCron().catch(() => undefined); // the Worker is killed during this call
  return { ids: rounds.get('42') ?? [], worker };
}

/** What the next process does when the lease of the dead one has expired. */
async function survivors(): Promise<void> {
  const other = await start();
  const { pool } = deployment.database;
  await expireShards(pool);
  await other.runCron();
  // The cron only launches the relay.
  await expect.poll(() => publishedIds(pool), { timeout: 20_000 }).toHaveLength(3);
}

async function expectAllPublished(ids: readonly string[]): Promise<void> {
  expect(await publishedIds(deployment.database.pool)).toEqual(ids);
  // Without repeats, the events are in version order, and all are signed.
  expect([...new Set(received())]).toEqual(ids);
  const verdicts = receiver.received.flatMap((one) => one.verdicts);
  expect(new Set(verdicts)).toEqual(new Set(['verified']));
}

describe('S4.3 the relay is killed with SIGKILL', () => {
  test('S4.3 before it publishes: nothing was sent, and the next process publishes everything', async () => {
    const { faults } = deployment.endpoint;
    faults.next({ kind: 'drop_after_commit' }, { match: /leasehold\.claim_events/ });
    const repeat = faults.next(
      { kind: 'delay', ms: HELD_MS },
      { match: /leasehold\.claim_events/ },
    );
    const { ids, worker } = await relayed();
    await repeat.fired;
    await worker.kill();
    expect(received()).toEqual([]);
    await survivors();
    expect(received()).toEqual(ids);
    await expectAllPublished(ids);
  });

  test('S4.3 after it published and before the acknowledgement: that event is sent again with the same id', async () => {
    await receiver.answer({ status: 200, hang: true });
    const { ids, worker } = await relayed();
    await expect.poll(received, { timeout: 20_000 }).toHaveLength(1);
    await worker.kill();
    await receiver.answer({ status: 200 });
    await survivors();
    expect(received()).toEqual([ids[0], ...ids]);
    await expectAllPublished(ids);
  });

  test('S4.3 after the acknowledgement and before the mark: the batch is sent again with the same ids', async () => {
    const mark = deployment.endpoint.faults.next(
      { kind: 'delay', ms: HELD_MS },
      { match: /leasehold\.acknowledge_events/ },
    );
    const { ids, worker } = await relayed();
    await mark.fired;
    await worker.kill();
    expect(received()).toEqual(ids);
    await survivors();
    expect(received()).toEqual([...ids, ...ids]);
    await expectAllPublished(ids);
  });

  test('S4.3 during a mark that is still committed: nothing is sent again', async () => {
    const { faults } = deployment.endpoint;
    faults.next({ kind: 'drop_after_commit' }, { match: /leasehold\.acknowledge_events/ });
    const repeat = faults.next(
      { kind: 'delay', ms: HELD_MS },
      { match: /leasehold\.acknowledge_events/ },
    );
    const { ids, worker } = await relayed();
    await repeat.fired;
    await worker.kill();
    await survivors();
    expect(received()).toEqual(ids);
    await expectAllPublished(ids);
  });

  test('S4.3 while the statement of the mark runs: each event is marked once', async () => {
    const blocker = await deployment.database.pool.connect();
    try {
      await blocker.query('begin');
      await appendRounds(deployment.database.sql, ['42'], 3);
      const worker = await start();
      await blocker.query('select from leasehold.outbox_pending for key share');
      void worker.runCron().catch(() => undefined);
      await expect
        .poll(
          async () => {
            const { rows } = await deployment.database.pool.query(
              `select 1 from pg_stat_activity where wait_event_type = 'Lock' and query like '%acknowledge_events%'
               and datname = current_database()`,
            );
            return rows.length;
          },
          { timeout: 20_000 },
        )
        .toBe(1);
      await worker.kill();
      await blocker.query('rollback');
    } finally {
      blocker.release();
    }
    await survivors();
    const ids = await publishedIds(deployment.database.pool);
    expect(ids).toHaveLength(3);
    expect(received().length).toBeLessThanOrEqual(6);
    await expectAllPublished(ids);
  });
});
