import { expect, test } from 'vitest';

import { defineJob } from '../../../../shared/handlers/define-job.ts';
import { prepareDelete, prepareUpsert } from '../../../../shared/schedules/write.ts';
import { call, useCluster } from '../support/sql-router.ts';
import type { Row } from '../support/sql-router.ts';
import { withRouter } from '../support/with-router.ts';

const DAILY = { cron: '0 0 * * *', time_zone: 'UTC', type: 'report' };

withRouter('schedules in two databases', () => {
  const cluster = useCluster();
  const put = (name: string, queue: string, more: Row = {}) =>
    call(cluster.router, 'put_schedule', { name, queue, ...DAILY, ...more }, new Date(0), 'maria');
  const placesOf = async (name: string): Promise<string[]> => {
    const places = [];
    for (const database of [cluster.home, cluster.second]) {
      if ((await call<Row | null>(database, 'get_schedule', name))[0] !== null)
        places.push(database.name);
    }
    return places;
  };
  /** Does what the shard router does first when a schedule leaves home, as if the shard router had died after it. */
  const sendOnly = async (name: string): Promise<Row> => {
    await put(name, 'in-home');
    const { pool } = cluster.home;
    await pool.query(`select leasehold_shard.send_schedule($1, now(), 'maria')`, [
      { name, queue: 'in-second' },
    ]);
    return (await pool.query<Row>('select * from leasehold_shard.sent_schedules()')).rows[0] ?? {};
  };

  test('a schedule follows its queue with its settings, its pause and its decided slots', async () => {
    await put('follows', 'in-home', { payload: { n: 1 }, tags: ['a'] });
    const [before] = await call(cluster.router, 'set_schedule_paused', 'follows', true);
    const [after] = await put('follows', 'in-second', { priority: 'high' });
    expect(after).toEqual({
      ...before,
      queue: 'in-second',
      priority: 'high',
      updated_at: after?.['updated_at'],
    });
    expect(await placesOf('follows')).toEqual(['second']);
  });

  test('the shard router rejects a change of a schedule that must commit with the app', async () => {
    await put('kept', 'in-second');
    const job = defineJob({ type: 'report', queue: 'in-second' });
    const writes = [
      await prepareUpsert('app', 'new', job, { cron: '@daily' }),
      prepareDelete('app', 'kept'),
    ];
    for (const { statement } of writes) {
      const sent = cluster.router.pool.query(statement.text, [...statement.values]);
      await expect(sent).rejects.toThrow('Connect directly to the database "second"');
    }
    expect([await placesOf('new'), await placesOf('kept')]).toEqual([[], ['second']]);
  });

  test('a refused change leaves the schedule where it is', async () => {
    await put('stays', 'in-second');
    await expect(put('stays', ' bad')).rejects.toMatchObject({ code: 'LH001' });
    await expect(put('stays', 'in-home', { colour: 1 })).rejects.toMatchObject({ code: 'LH001' });
    await cluster.home.stop();
    await expect(put('stays', 'in-home')).rejects.toMatchObject({ code: '08LH1' });
    await expect(put('may-exist', 'in-second')).rejects.toMatchObject({ code: '08LH1' });
    await cluster.home.start();
    expect(await placesOf('stays')).toEqual(['second']);
  });

  test('two callers cannot create one name in two databases', async () => {
    const first = await cluster.router.pool.connect();
    await first.query(`begin; select leasehold.get_schedule('raced')`);
    const second = put('raced', 'in-second');
    await expect
      .poll(async () => (await first.query('select from pg_locks where not granted')).rowCount, {
        timeout: 10_000,
      })
      .toBe(1);
    await first.query(`select leasehold.put_schedule($1, null, 'ada')`, [
      { ...DAILY, name: 'raced', queue: 'in-home' },
    ]);
    await first.query('commit');
    first.release();
    await second;
    expect(await placesOf('raced')).toEqual(['second']);
  });

  test('the tick delivers a schedule that a crash has left under way', async () => {
    await sendOnly('crashed');
    expect(await placesOf('crashed')).toEqual([]);
    expect(JSON.stringify(await call(cluster.router, 'due_schedules', 100))).toContain('crashed');
    expect(await placesOf('crashed')).toEqual(['second']);
  });

  test('a repeated delivery does not bring a deleted schedule back', async () => {
    const { id, schedule } = await sendOnly('deleted');
    await cluster.second.pool.query(`select leasehold_shard.receive_schedule($1, $2, 'maria')`, [
      id,
      schedule,
    ]);
    await call(cluster.second, 'delete_schedule', 'deleted');
    expect(await call(cluster.router, 'get_schedule', 'deleted')).toEqual([null]);
  });

  test('declarations keep a schedule that a move has copied, before the shard router has switched', async () => {
    const schedules = { copied: { ...DAILY, queue: 'moving' } };
    await cluster.second.pool.query(`select leasehold_guard.set_state('{moving}', 'here')`);
    for (const database of [cluster.home, cluster.second, cluster.router]) {
      await call(database, 'apply_declarations', 'blog', schedules, {});
    }
    expect(await placesOf('copied')).toEqual(['home', 'second']);
  });

  test('declarations go to the database of their queue, and keep what a person has changed', async () => {
    const declare = (schedules: Row) =>
      call(cluster.router, 'apply_declarations', 'shop', schedules, {
        'in-second': { concurrency: 3 },
      });
    await put('by-hand', 'in-second');
    const atHome = { ...DAILY, queue: 'in-home' };
    expect(await declare({ coded: atHome, 'by-hand': atHome })).toEqual([
      { changed: true, not_applied: ['by-hand'] },
    ]);
    expect([await placesOf('coded'), await placesOf('by-hand')]).toEqual([['home'], ['second']]);
    expect(JSON.stringify(await call(cluster.second, 'queue_document', 'in-second'))).toContain(
      '"concurrency":3',
    );

    const moved = { coded: { ...DAILY, queue: 'in-second' } };
    await declare(moved);
    expect(await placesOf('coded')).toEqual(['second']);
    await put('coded', 'in-home');
    expect(await declare(moved)).toMatchObject([{ changed: false }]);
    expect(await placesOf('coded')).toEqual(['home']);
    await declare({});
    expect(await placesOf('coded')).toEqual([]);
  });
});
