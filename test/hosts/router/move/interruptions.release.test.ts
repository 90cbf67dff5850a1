import { expect, test } from 'vitest';
import type { TestDatabase } from '../../../support/database.ts';
import { fillQueue, rowsOf } from './support/full-queue.ts';
import { createTwoDatabases, ENQUEUE, openSession, valueOf } from './support/two-databases.ts';

test.for([
  ['history', [true, false]],
  ['live', [true, false]],
  ['frozen', [false, false]],
  ['copied', [false, false]],
  ['committed', [false, true]],
  ['switched', [false, true]],
  ['deleting', [false, true]],
] as const)(
  'a move that is killed in the phase "%s" can be undone or finished',
  async ([phase, writable]) => {
    const { home, second, router, move } = await createTwoDatabases();
    await fillQueue(home);
    const [full, empty] = [await rowsOf(home), await rowsOf(second)];
    for (const to of ['home', 'second']) {
      await expect(
        move('second', { [phase]: () => disconnectMove(home, second, router) }),
      ).rejects.toThrow(/connection/i);
      expect([await isWritable(home), await isWritable(second)]).toEqual(writable);
      await move(to);
      expect([await rowsOf(home), await rowsOf(second)]).toEqual(
        to === 'home' ? [full, empty] : [empty, full],
      );
      expect([await isWritable(home), await isWritable(second)]).toEqual([
        to === 'home',
        to === 'second',
      ]);
      expect(
        await valueOf(
          router,
          `coalesce((select database from leasehold_router.placements), 'home')`,
        ),
      ).toBe(to);
    }
  },
);

test('if the new database is lost during the freeze, the queue continues in the old one', async () => {
  const { home, second, move } = await createTwoDatabases();
  await fillQueue(home);
  await expect(move('second', { frozen: () => disconnectMove(second) })).rejects.toThrow(
    /connection/i,
  );
  expect([await isWritable(home), await isWritable(second)]).toEqual([true, false]);
});

test('a second move is refused while one runs', async () => {
  const { move } = await createTwoDatabases();
  await move('second', {
    live: async () => {
      await expect(move('second', {}, ['other'])).rejects.toThrow('Another move is running');
    },
  });
});

/** Ends the connections of the move, so that it cannot clean up. This is all that a database sees of a killed process. */
async function disconnectMove(...databases: TestDatabase[]): Promise<void> {
  const terminate = `select pg_terminate_backend(pid, 10000) from pg_stat_activity
    where datname = current_database() and application_name = 'leasehold move'`;
  await Promise.all(databases.map(({ pool }) => pool.query(terminate)));
}

function isWritable(database: TestDatabase): Promise<boolean> {
  return openSession(database, `begin; ${ENQUEUE}; rollback`).then(
    () => true,
    () => false,
  );
}
