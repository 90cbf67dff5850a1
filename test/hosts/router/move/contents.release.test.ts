import { expect, test } from 'vitest';

import {
  JOB_TABLES,
  QUEUE_TABLES,
  SEQUENCES,
  STAYING_TABLES,
} from '../../../../infra/router/move/tables.ts';
import { addJob, claimJob, eventTypes } from '../../../support/sql/lease-core.ts';
import { checkDatabases } from '../support/check-databases.ts';
import { fillQueue, rowsOf } from './support/full-queue.ts';
import { createTwoDatabases, ENQUEUE, valueOf } from './support/two-databases.ts';

test('each table and each sequence either moves or is named as staying', async () => {
  const { home } = await createTwoDatabases();
  const names = `array(select relname::text from pg_class where relnamespace = 'leasehold'::regnamespace
    and relkind = $1 and relname <> all ($2) order by relname)`;
  const known = [...Object.keys({ ...JOB_TABLES, ...QUEUE_TABLES }), ...STAYING_TABLES];
  expect(await valueOf(home, names, 'r', known)).toEqual([]);
  expect(await valueOf(home, names, 'S', SEQUENCES)).toEqual([
    'claim_watermarks_id_seq',
    'jobs_to_cancel_id_seq',
    'keys_to_check_id_seq',
    'limit_checks_id_seq',
    'outbox_log_id_seq',
    'outbox_position',
    'parents_to_wake_id_seq',
    'queue_events_id_seq',
    'rate_starts_id_seq',
    'tickets_id_seq',
    'undos_id_seq',
  ]);
});

test('every row arrives unchanged, leaves nothing behind, and can move back', async () => {
  const { home, second, move } = await createTwoDatabases();
  await fillQueue(home);
  const [full, empty] = [await rowsOf(home), await rowsOf(second)];
  expect(Object.keys(full).filter((table) => full[table]?.length === 0)).toEqual([]);
  await move('second');
  await valueOf(second, 'leasehold.roll_up_stats(1000)');
  expect([await rowsOf(home), await rowsOf(second)]).toEqual([empty, full]);
  await move('home');
  expect([await rowsOf(home), await rowsOf(second)]).toEqual([full, empty]);
  await expect(home.pool.query('delete from leasehold.queue_events')).rejects.toThrow(
    'append-only',
  );
});

test('changes to jobs that were already copied arrive too', async () => {
  const { home, second, move } = await createTwoDatabases();
  await fillQueue(home);
  let frozen;
  await move('second', {
    live: () =>
      home.pool.query(`
        select leasehold.remove_jobs(array(select job_id from leasehold.finished_jobs));
        select leasehold.complete(job_id, 'w', 1) from leasehold.job_state where lane = 0;
        insert into leasehold.schedule_slots values ('nightly', now(), gen_random_uuid());
        ${ENQUEUE}`),
    frozen: async () => (frozen = await rowsOf(home)),
  });
  expect(await rowsOf(second)).toEqual(frozen);
});

test('a dedup key can pass from a copied job to the next one', async () => {
  const { home, second, move } = await createTwoDatabases();
  const first = await addJob(home.sql, { dedup_key: 'd' });
  await home.pool.query(`${ENQUEUE} from generate_series(1, 1001)`);
  await move('second', {
    // The first page is copied, and the newest job is on the second one.
    live: () =>
      home.pool.query(`
        select leasehold.cancel('${first}', 'maria');
        update leasehold.job_state set dedup_key = 'd' where job_id = (select id from leasehold.jobs order by 1 desc limit 1)`),
  });
  expect(
    await valueOf(
      second,
      `select array[count(*), count(dedup_key)]::int[] from leasehold.job_state`,
    ),
  ).toEqual([1001, 1]);
});

test('a lease, the history and an ordering key continue in the new database', async () => {
  const { home, second, move } = await createTwoDatabases();
  const other = await addJob(home.sql, { queue: 'other' });
  const first = await addJob(home.sql, { ordering_key: 'k' });
  const next = await addJob(home.sql, { ordering_key: 'k' });
  await claimJob(home.sql);
  await move('second');
  const last = await addJob(second.sql, { ordering_key: 'k' });
  expect(await valueOf(second, `(leasehold.complete($1, 'worker-a', 1)).outcome`, first)).toBe(
    'succeeded',
  );
  expect((await eventTypes(second.pool, first)).at(-1)).toBe('completed');
  expect(await claimJob(second.sql)).toMatchObject({ job_id: next });
  const { faults } = await checkDatabases([home, second], { accepted: [other, first, next, last] });
  expect(faults).toEqual([]);
});

test('parents and children move only together, also if a child is added during the move', async () => {
  const { home, second, move } = await createTwoDatabases();
  await addJob(home.sql);
  const { job_id: jobId } = await claimJob(home.sql);
  const spawn = (): Promise<unknown> =>
    valueOf(
      home,
      `leasehold.spawn($1, 'worker-a', 1, 'files',
      jsonb_build_array(jsonb_build_object('id', leasehold.new_job_id(), 'queue', 'pdfs', 'type', 'pdf')))`,
      jobId,
    );
  await expect(move('second', { live: spawn })).rejects.toThrow('these queues: pdfs.');
  await home.pool.query(ENQUEUE);
  await expect(move('second', {}, ['pdfs'])).rejects.toThrow('these queues: emails.');
  await move('second', {}, ['emails', 'pdfs']);
  expect(await valueOf(second, 'select count(*)::int from leasehold.jobs')).toBe(3);
});

test.for([
  ['different versions', 'second', 'update leasehold.migrations set version = version + 1'],
  ['cannot move these tables: later', 'home', 'create table leasehold.later ()'],
  ['keep their jobs longer', 'second', 'update leasehold.installation set max_retention_days = 6'],
  ['its own queues', 'second', `set local leasehold.is_move = on; ${ENQUEUE}`],
  [
    'Synchronize the clocks',
    'second',
    `create function public.clock_timestamp() returns timestamptz return now() + interval '1 minute';
     do $$ begin execute format('alter database %I set search_path = public, pg_catalog', current_database()); end $$`,
  ],
] as const)('a move that would do damage is refused: %s', async ([message, name, change]) => {
  const databases = await createTwoDatabases();
  await addJob(databases.home.sql);
  await databases[name].pool.query(change);
  await expect(databases.move('second')).rejects.toThrow(message);
});
