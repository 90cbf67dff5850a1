/** The feed rejects a cursor from which a reader would miss events, and no other. */
import { expect, test, vi } from 'vitest';

import { callSql } from '../../../../shared/database/call-sql.ts';
import { advanceAllClocks } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { append, relay } from '../support/outbox.ts';
import { webIds } from '../../../../shared/lib/web-ports.ts';

const db = await useDatabase();

const read = (cursor) => callSql(db.sql, 'events_since', { cursor, limit: 100 });
/** The feed ends before any open transaction of the server, so this has to wait for other tests. */
const readTypes = (cursor, types) =>
  vi.waitFor(async () => {
    const events = await read(cursor);
    expect(events.map(({ type }) => type)).toEqual(types);
    return events.map((event) => event.cursor);
  }, 30_000);
const add = (type) => append(db.sql, { id: webIds.uuidv7(), type });

test('S4.9 after retention, only a reader that had read everything may continue', async () => {
  await add('first');
  await add('second');
  const [behind, atEnd] = await readTypes(null, ['first', 'second']);
  await relay(db.sql, { publish: () => Promise.resolve({ outcome: 'published' }) });
  await advanceAllClocks(db.pool, '3 days');
  await db.pool.query('select leasehold.retain_outbox(9, 1, 2, null)');
  await add('third');
  await readTypes(atEnd, ['third']);
  await expect(read(behind)).rejects.toThrow('retention has deleted events after it');
});

test('a cursor is rejected if a restore has given its place to another event', async () => {
  await add('first');
  await add('second');
  const [cursor] = await readTypes(null, ['first', 'second']);
  const [transaction, check, position] = /^(\d+)_(\d{6})(\d+)$/.exec(cursor).slice(1);
  const otherCheck = check === '100000' ? '100001' : '100000';
  await expect(read(`${transaction}_${otherCheck}${position}`)).rejects.toThrow(
    'lost in a restore',
  );
  // A reader may have stored a cursor of rc.4, which has no check.
  await readTypes(`${transaction}_${Number(position)}`, ['second']);
});
