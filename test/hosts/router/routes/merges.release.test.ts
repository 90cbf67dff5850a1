import { beforeAll, expect, test } from 'vitest';

import { listChanges } from '../../../../shared/api/history.ts';
import { listErrors, listWorkers, readStats } from '../../../../shared/stats/stats.ts';
import { compareTypes, listSteps } from '../../../../shared/stats/type-stats.ts';
import { addJob, newJob } from '../../../support/sql/lease-core.ts';
import { call, stoppedJob, useCluster } from '../support/sql-router.ts';
import type { Row } from '../support/sql-router.ts';
import { withRouter } from '../support/with-router.ts';

const QUEUES = ['in-second', 'in-home', 'in-home', 'in-home', 'in-second', 'in-second', 'last'];

withRouter('merged answers', () => {
  const cluster = useCluster();
  const dead: string[] = [];
  const escalated: string[] = [];
  const newestFirst = (): string[] => [...dead, ...escalated].toSorted().toReversed();
  const read = async (routine: string, ...given: unknown[]): Promise<Row> =>
    (await call(cluster.router, routine, ...given))[0] ?? {};

  beforeAll(async () => {
    for (const [at, queue] of QUEUES.entries()) {
      dead.push(await stoppedJob(cluster.router, queue, 'dead'));
      escalated.push(await stoppedJob(cluster.router, queue, 'escalated'));
      await read(
        'put_schedule',
        { name: `s${at}`, cron: '0 0 * * *', time_zone: 'UTC', queue, type: 't' },
        null,
        'maria',
      );
    }
  });

  test.each([1, 2, 3, 200])('pages of %i show everything once, in order', async (limit) => {
    const now = new Date();
    const schedules = QUEUES.map((_, at) => `s${at}`);
    const all = (list: string, page: ReadPage): Promise<unknown[]> => readPages(list, limit, page);
    expect(await all('jobs', (at) => read('list_jobs', {}, limit, at))).toEqual(newestFirst());
    expect(await all('jobs', (at) => read('dashboard_at', now, {}, limit, at))).toEqual(
      newestFirst(),
    );
    expect(await all('jobs', (at) => read('list_dead_jobs', null, limit, at))).toEqual(dead);
    expect(await all('jobs', (at) => read('list_escalations', null, limit, at))).toEqual(escalated);
    expect(await all('queues', (at) => read('list_queues', at, limit))).toEqual([
      'in-home',
      'in-second',
      'last',
    ]);
    expect(await all('schedules', (at) => read('list_schedules', at, limit))).toEqual(schedules);
    const changes: ReadPage = (cursor) =>
      listChanges(cluster.router.sql, { filter: { actor: 'maria' }, limit, cursor });
    expect(await all('changes', changes)).toEqual(schedules.toReversed());
    const matching = await call(
      cluster.router,
      'matching_dead_jobs',
      null,
      null,
      null,
      null,
      null,
      limit,
    );
    expect(matching.map((row) => row['job_id'])).toEqual(dead.slice(0, limit));
  });

  test('a merged answer has the fields of a single database', async () => {
    for (const [routine, ...given] of [
      ['metrics'],
      ['overview'],
      ['problems'],
      ['list_jobs', {}, 1, null],
      ['dashboard_at', new Date(), {}, 1, null],
    ] as const) {
      const [single = {}] = await call(cluster.home, routine, ...given);
      const fields = Object.keys(await read(routine, ...given)).filter(
        (key) => key !== 'live_database',
      );
      expect(fields).toEqual(Object.keys(single));
    }
    expect([await read('list_dead_jobs', null, 1, null)]).toEqual(
      await call(cluster.second, 'list_dead_jobs', null, 1, null),
    );
  });

  test('overview, metrics, charts, errors and the past dashboard count all databases', async () => {
    expect(await read('overview', null, 2)).toMatchObject({
      queues: [{ name: 'in-second' }, { name: 'in-home' }],
      left_out: 1,
    });
    expect((await read('problems'))['problems']).toEqual(
      expect.arrayContaining(
        ['in-home', 'in-second'].map((queue): unknown =>
          expect.objectContaining({ kind: 'dead', queue, count: 3 }),
        ),
      ),
    );
    const claimed = { transitions: { claimed: 6 } };
    expect(await read('metrics')).toMatchObject({
      queues: [{ dead: 3 }, { dead: 3 }, { dead: 1 }],
      recent: { queues: { 'in-home': claimed, 'in-second': claimed } },
    });
    expect(await read('dashboard_at', new Date(), {}, 1, null)).toMatchObject({
      counts: { dead: 7, escalated: 7 },
      capped: false,
      queues: { length: 3 },
    });
    const { sql } = cluster.router;
    expect(await readStats(sql, { range: '1h', byType: true })).toMatchObject({
      total: { dead: 7 },
      parts: [{ total: { dead: 7 } }],
    });
    expect((await listErrors(sql, { range: '1h' })).groups).toMatchObject([
      { queue: 'in-home', dead: 3 },
      { queue: 'in-second', dead: 3 },
      { queue: 'last', dead: 1 },
    ]);
    const { comparisons } = await compareTypes(sql, {});
    expect(comparisons[0]?.types.map(({ queue }) => queue)).toEqual(
      expect.arrayContaining(['in-home', 'in-second', 'last']),
    );
    expect((await listSteps(sql, { range: '1h' })).steps).toEqual([]);
    const { workers } = await listWorkers(sql);
    expect(new Set(workers.flatMap(({ queues }) => queues))).toEqual(
      new Set(['in-home', 'in-second', 'last']),
    );
    expect(workers.reduce((sum, { failed }) => sum + failed, 0)).toBe(7);
  });

  test('a search finds an id or a similar name in any database', async () => {
    expect(await read('list_jobs', { search: dead[0] }, 5, null)).toMatchObject({
      jobs: [{ id: dead[0] }],
    });
    expect(await call(cluster.router, 'suggest_name', 'queue', 'in-secnod')).toEqual(['in-second']);
  });

  test('a page ends where one database has stopped searching', async () => {
    // The past dashboard reads 2,000 jobs per call, so the first call does not reach the dead jobs of this database.
    for (let batch = 0; batch < 2; batch += 1) {
      await call(
        cluster.second,
        'enqueue_batch',
        Array.from({ length: 1000 }, () => newJob({ queue: 'in-second' })),
        'test',
      );
    }
    const now = new Date();
    expect(
      await readPages('jobs', 2, (at) => read('dashboard_at', now, { state: 'dead' }, 2, at)),
    ).toEqual(dead.toSorted().toReversed());
  });

  test('rows of a queue that lives elsewhere are not shown', async () => {
    await cluster.second.pool.query(`select leasehold_guard.set_state('{last}', 'here')`);
    const copy = await addJob(cluster.second.sql, { queue: 'last' });
    expect(await read('overview')).toMatchObject({ queues: { length: 3 } });
    expect(JSON.stringify(await read('list_jobs', {}, 5, null))).not.toContain(copy);
    expect(await call(cluster.router, 'due_queues', 10, 1)).toMatchObject([{ queue: 'in-second' }]);
  });
});

type ReadPage = (cursor: string | null) => Promise<object>;

/** Follows the cursors to the end, and returns the name or id of each item. */
async function readPages(list: string, limit: number, readPage: ReadPage): Promise<unknown[]> {
  const found: unknown[] = [];
  let cursor: string | null = null;
  do {
    const page = (await readPage(cursor)) as Row;
    const items = page[list] as Row[];
    expect(items.length).toBeLessThanOrEqual(limit);
    found.push(...items.map((item) => item['schedule'] ?? item['name'] ?? item['id']));
    cursor = (page['next_cursor'] ?? page['next_before'] ?? null) as string | null;
  } while (cursor !== null);
  return found;
}
