import { randomUUID } from 'node:crypto';
import { expect, test } from 'vitest';

import { readTogether } from '../../../../shared/jobs/read-together.ts';
import { webTimer } from '../../../../shared/lib/web-ports.ts';
import { withClient } from '../../../../infra/router/addresses.ts';
import { setUpRouter } from '../../../../infra/router/set-up-router.ts';
import { callSql } from '../../../../shared/database/call-sql.ts';
import { unlessCancelled } from '../../../../shared/jobs/cancel-guard.ts';
import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import { addJob, claimJob, newJob } from '../../../support/sql/lease-core.ts';
import { call, stoppedJob, useCluster } from '../support/sql-router.ts';
import { POLLING } from '../support/two-queues.ts';
import { withRouter } from '../support/with-router.ts';

withRouter('jobs in two databases', () => {
  const cluster = useCluster();
  const running = async (queue: string): Promise<string> => {
    await addJob(cluster.router.sql, { queue });
    return (await claimJob(cluster.router.sql, queue, 'w')).job_id;
  };

  test('a person who takes any job gets the oldest, and the same one in a repeat', async () => {
    const { router } = cluster;
    const ids = [];
    for (const queue of ['in-second', 'in-home', 'in-second'])
      ids.push(await stoppedJob(router, queue, 'escalated'));
    for (const id of ids) {
      const claimId = randomUUID();
      const answers = await Promise.all(
        [1, 2].map(() => call(router, 'claim_as_person', 'maria', claimId)),
      );
      expect(answers).toMatchObject([[{ job_id: id }], [{ job_id: id }]]);
    }
    expect(await call(router, 'claim_as_person', 'maria', randomUUID())).toEqual([]);
    await expect(call(router, 'claim_as_person', '', randomUUID())).rejects.toMatchObject({
      code: 'LH001',
      message: 'owner: give 1 to 200 characters',
    });
  });

  test('a claim for prefetch says that it has left a last attempt', async () => {
    const { sql } = cluster.router;
    await addJob(sql, { queue: 'in-second', max_attempts: 1, tags: ['once'] });
    const args = { queue: 'in-second', owner: 'w', claim_id: randomUUID(), prefetch: true };
    expect(await callSql(sql, 'claim', args)).toMatchObject([{ job_id: null }]);
    await callSql(sql, 'cancel_matching', { actor: 'tom', tag: 'once' });
  });

  test('each database enforces maxConcurrency for its own queues', async () => {
    const { sql } = cluster.router;
    const queues = ['in-home', 'in-home', 'in-second', 'in-second'];
    const claims = [];
    for (const queue of queues) {
      await addJob(sql, { queue, tags: ['slots'] });
      const args = {
        queue,
        owner: 'w',
        claim_id: randomUUID(),
        max_concurrency: 1,
        served: queues,
      };
      claims.push(await callSql(sql, 'claim', args));
    }
    expect(claims.map((jobs) => jobs.length)).toEqual([1, 0, 1, 0]);
    for (const job of claims.flat())
      await call(cluster.router, 'complete', job.job_id, 'w', job.fencing_token);
    await callSql(sql, 'cancel_matching', { actor: 'tom', tag: 'slots' });
  });

  test('retries run now in the database of their queue', async () => {
    const { sql } = cluster.router;
    const queue = 'in-second';
    await addJob(sql, { queue, type: 'retried' });
    await callSql(sql, 'fail', {
      ...(await claimJob(sql, queue)),
      error: 'Down',
      retry_after_ms: 60_000,
    });
    expect(await callSql(sql, 'run_retries', { queue, actor: 'tom' })).toMatchObject([
      { run_retries: { count: 1 } },
    ]);
    await callSql(sql, 'cancel_matching', { actor: 'tom', type: 'retried' });
  });

  test('a cancel by a tag reaches both databases', async () => {
    const { sql } = cluster.router;
    const queues = ['in-home', 'in-second'];
    const [job_id = ''] = await Promise.all(
      queues.map((queue) => addJob(sql, { queue, tags: ['both'] })),
    );
    expect(await callSql(sql, 'check_cancelled', { job_id })).toEqual([{ check_cancelled: false }]);
    expect(await callSql(sql, 'cancel_matching', { actor: 'tom', tag: 'both' })).toEqual([
      { count: 2, more: false },
    ]);
    for (const args of [{ job_id }, {}])
      expect(await callSql(sql, 'continue_cancel', args)).toEqual([{ count: 0, more: false }]);
    const guarded = unlessCancelled(sql, job_id, () => expect.unreachable('cancelled'));
    await expect(addJob(guarded, { queue: 'in-second' })).rejects.toThrow('cancelled');
    expect(await call(cluster.router, 'has_due', 'in-second')).toEqual([false]);
  });

  test('a batch of reports keeps its order, also when the shard router has forgotten the jobs', async () => {
    const ids = [await running('in-second'), randomUUID(), await running('in-home')];
    await cluster.router.pool.query('truncate leasehold_router.claimed_jobs');
    ids.push(await running('in-second'));
    const reports = ids.map((id) => ({ job_id: id, fencing_token: 1 }));
    expect(await call(cluster.router, 'complete_batch', 'w', reports)).toMatchObject(
      ids.map((id, at) => ({ job_id: id, outcome: at === 1 ? 'lease_lost' : 'succeeded' })),
    );
  });

  test('a batch of steps keeps its order, and a database that is down stops only its own', async () => {
    const ids = [await running('in-second'), await running('in-home'), await running('in-second')];
    const save = (name: string) =>
      call(
        cluster.router,
        'save_steps',
        'w',
        ids.map((job_id, at) => ({ job_id, fencing_token: 1, name: name + at, state: 'done' })),
      );
    expect(await save('a')).toMatchObject(
      ids.map((_, at) => ({ outcome: 'saved', name: `a${at}` })),
    );
    await cluster.second.stop();
    expect(await save('b')).toMatchObject([
      { outcome: 'locked' },
      { outcome: 'saved', position: 2 },
      { outcome: 'locked' },
    ]);
  });

  test('a database that is down stops only its own heartbeats, output and reads', async () => {
    const { router } = cluster;
    const ids = [await running('in-second'), await running('in-home')];
    const chunks = [{ seq: 1, kind: 'stream', name: 'text', value: 'Hi' }];
    const requests = ids.map((job_id) => ({ job_id, fencing_token: 1, step: 1, chunks }));
    const ports = { sql: router.sql, timer: webTimer, platform: { sharesPromises: true } };
    const read = () =>
      Promise.allSettled(ids.map((job_id) => readTogether(ports, 'job_status', { job_id })));
    expect(await read()).toMatchObject(ids.map((id) => ({ value: { id } })));
    await cluster.second.stop();
    expect(await call(router, 'heartbeat_batch', 'w', requests)).toMatchObject([
      { outcome: 'locked' },
      { outcome: 'held' },
    ]);
    expect(await call(router, 'append_output_batch', 'w', requests)).toMatchObject([
      { outcome: 'locked' },
      { outcome: 'stored' },
    ]);
    expect(await read()).toMatchObject([{ status: 'rejected' }, { value: { id: ids[1] } }]);
  });

  test('a batch over two databases, or children in another one, are refused by name', async () => {
    const jobs = [newJob({ queue: 'in-home' }), newJob({ queue: 'in-second' })];
    const names = 'the queue "in-home" lives in the database "home", and "in-second" in "second"';
    await expect(enqueueBatch(cluster.router.sql, { jobs, actor: 'test' })).rejects.toThrow(names);
    await expect(
      call(cluster.router, 'spawn', await running('in-home'), 'w', 1, 'step', jobs.slice(1)),
    ).rejects.toThrow(names);
    expect(
      await call(
        cluster.router,
        'job_queues',
        jobs.map(({ id }) => id),
      ),
    ).toEqual([]);
  });

  test.each(['race-in-home', 'in-second'])(
    'several waits, their output and a resume reach a job of %s',
    async (queue) => {
      const { router } = cluster;
      const id = await running(queue);
      const chunk = { kind: 'stream', name: 'text', value: 'Hi', after_call: 'b' };
      await call(router, 'append_output', id, 'w', 1, [{ seq: 1, ...chunk }]);
      expect(await call(router, 'load_concurrent_output', id, 'w', 1)).toEqual([chunk]);
      const over = ['a', 'b'].map((name) => ({ name, kind: 'sleep', timeout_ms: 0 }));
      const later = { name: 'c', kind: 'sleep', timeout_ms: 3_600_000 };
      expect(await call(router, 'wait', id, 'w', 1, [...over, later])).toMatchObject([
        { name: 'a', position: 1 },
        { name: 'b', position: 2 },
      ]);
      expect(await call(router, 'wait', id, 'w', 1, [later])).toMatchObject([
        { outcome: 'suspended' },
      ]);
      expect(await call(router, 'record_stall', id, 1)).toEqual([true]);
      expect(await call(router, 'resume', id, 1, 1200)).toEqual([true]);
      expect(await claimJob(router.sql, queue, 'w')).toMatchObject({ job_id: id });
    },
  );

  test('jobs move to another queue only within their database', async () => {
    const { router } = cluster;
    const id = await addJob(router.sql, { queue: 'was-in-home', type: 'mail' });
    await expect(call(router, 'move_jobs', 'mail', 'was-in-home', 'in-second')).rejects.toThrow(
      '"in-second" lives in another database',
    );
    await call(router, 'move_jobs', 'mail', 'was-in-home', 'now-in-home');
    expect(await claimJob(router.sql, 'now-in-home', 'w')).toMatchObject({ job_id: id });
  });

  test('a worker reads the children of its job in pages', async () => {
    const id = await running('in-second');
    const jobs = [1, 2].map(() => newJob({ queue: 'in-second', delay_ms: 3_600_000 }));
    await call(cluster.router, 'spawn', id, 'w', 1, 'parts', jobs);
    expect(await call(cluster.router, 'load_children', id, 'w', 1, 'parts', 1)).toMatchObject([
      { result: `["${jobs[1]?.id}"]`, is_last: true },
    ]);
  });

  test.each([
    ['cancel_dead', 'cancelled'],
    ['retry', 'retried'],
  ])('%s takes dead jobs of both databases', async (routine, outcome) => {
    const ids = [
      await stoppedJob(cluster.router, 'in-second', 'dead'),
      await stoppedJob(cluster.router, 'in-home', 'dead'),
      newJob().id,
    ];
    expect(await call(cluster.router, routine, ids, 'fixed', 'maria')).toMatchObject([
      { outcome },
      { outcome },
      { outcome: 'not_dead' },
    ]);
  });

  test('a dead job runs again as a new job of its database', async () => {
    const id = await stoppedJob(cluster.router, 'in-second', 'dead');
    const [added] = await call(cluster.router, 'rerun', id, 'fixed', 'maria');
    expect(added).toMatchObject({ outcome: 'added', queue: 'in-second' });
    expect(await call(cluster.router, 'cancel', added?.['new_job_id'], 'maria')).toEqual([
      'cancelled',
    ]);
  });

  test('a job that becomes due during the statement of the dispatcher is not missed', async () => {
    await addJob(cluster.router.sql, { queue: 'soon', delay_ms: 500 });
    const { rows } = await cluster.router.pool.query(
      `select (select count(*) from leasehold.due_queues(9, 1) where queue = 'soon') = 1
         or pg_sleep(0.5) is null or leasehold.next_wake() <= clock_timestamp() as is_noticed`,
    );
    expect(rows).toEqual([{ is_noticed: true }]);
  });

  test('launches are recorded and counted in the database of their queue', async () => {
    const launches = ['in-home', 'in-second'].map((queue) => ({ queue, launch_id: newJob().id }));
    for (const { queue } of launches) await addJob(cluster.router.sql, { queue });
    const countLaunching = async () => {
      const rows = await call(cluster.router, 'due_queues', 99, 9);
      return launches.map(({ queue }) => rows.find((row) => row['queue'] === queue)?.['launching']);
    };
    expect(
      await call(
        cluster.router,
        'add_launches',
        launches.map((launch) => ({ ...launch, seconds: 600 })),
      ),
    ).toEqual([2]);
    expect(await countLaunching()).toEqual([1, 1]);
    const claim = { queue: 'in-second', owner: 'w', claim_id: newJob().id };
    await callSql(cluster.router.sql, 'claim', { ...claim, ...launches[1] });
    expect(await countLaunching()).toEqual([1, 0]);
  });

  test('one dispatcher has the lease, also while the home database is down', async () => {
    const elect = (holder: string) => call(cluster.router, 'elect_leader', ['q'], holder, 600);
    const [one, other] = [newJob().id, newJob().id];
    expect([await elect(one), await elect(other)]).toEqual([[true], [false]]);
    await cluster.home.stop();
    expect([await elect(other), await elect(one)]).toEqual([[true], [false]]);
  });

  test('the shard router records an alert once', async () => {
    const problems = [{ kind: 'dead', severity: 'warning', queue: 'in-second' }];
    const report = { at: new Date().toISOString(), problems };
    await callSql(cluster.router.sql, 'record_alerts', { report });
    await callSql(cluster.router.sql, 'record_alerts', { report });
    const added = await cluster.home.pool.query(
      `select from leasehold.jobs where type = 'leasehold.alert'`,
    );
    expect(added.rowCount).toBe(1);
  });

  test('a stale connection does not fail the first call', async () => {
    await withClient(cluster.router.pgUrl, async (client) => {
      await client.query(`select leasehold.has_due('in-second')`);
      await cluster.second.pool.query(
        `select pg_terminate_backend(pid, 5000) from pg_stat_activity where application_name = 'leasehold proxy'`,
      );
      expect((await client.query(`select leasehold.has_due('in-second')`)).rowCount).toBe(1);
    });
  });

  test('a hanging database is left out without being asked again, until it answers', async () => {
    await setUpRouter({ ...cluster.addresses, timeoutSeconds: 4 });
    const earlier = cluster.router.log.length;
    const timeOuts = (): number =>
      cluster.router.log
        .slice(earlier)
        .filter((line) => line.includes('leasehold: database "second"')).length;
    cluster.second.freeze();
    // A new session has to connect first, and PL/Proxy has no time-out for that.
    await withClient(cluster.router.pgUrl, async (client) => {
      for (let round = 0; round < 3; round += 1) {
        const { rows } = await client.query(
          `select leasehold.overview() -> 'databases_left_out' as names, leasehold.next_wake() <= clock_timestamp() + '5s' as is_soon`,
        );
        expect(rows).toEqual([{ names: ['second'], is_soon: true }]);
      }
    });
    await expect.poll(timeOuts, POLLING).toBe(1);
    await cluster.second.start();
    await call(cluster.router, 'has_due', 'in-second');
    expect((await call(cluster.router, 'overview'))[0]).not.toHaveProperty('databases_left_out');
  });
});
