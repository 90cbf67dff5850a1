/** `find_jobs` selects the jobs of an action. */
import { expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { START_MS } from '../../../support/conditions.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';

const db = await useDatabase();
const random = new SeededRandom(1);
let lastMs = START_MS;

type Page = { ids: string[]; errors: object[]; next_cursor: string | null };

const find = (filter: object, more: object = {}) =>
  callValue<'find_jobs', Page>(db.sql, 'find_jobs', { filter, limit: 10, before: null, ...more });

/** Adds a job whose id has a later millisecond than the last, and lets it die in `year` if there is one. */
async function add(queue: string, year?: number): Promise<string> {
  const id = random.uuidv7((lastMs += 1));
  await db.pool.query(`select leasehold.enqueue($1, $2, 't', '{}', p_tags => '{all}')`, [
    id,
    queue,
  ]);
  if (year === undefined) return id;
  await db.pool.query(
    `select leasehold.fail(c.job_id, 'w', c.fencing_token, '{"code": "no", "message": "No."}', 'permanent')
     from leasehold.claim($1, 'w', gen_random_uuid()) c`,
    [queue],
  );
  await db.pool.query('update leasehold.job_state set stopped_at = $2 where job_id = $1', [
    id,
    `${year}-01-01Z`,
  ]);
  return id;
}

test('it pages through the jobs newest first, and keeps to the given queues', async () => {
  const [a, b, c] = [await add('one'), await add('other'), await add('one')];
  expect(await find({ tag: 'all' }, { limit: 2 })).toMatchObject({ ids: [c, b], next_cursor: b });
  expect(await find({ tag: 'all' }, { before: b })).toMatchObject({ ids: [a], next_cursor: null });
  expect((await find({ tag: 'all' }, { only: ['one'] })).ids).toEqual([c, a]);
});

test('it includes died_from but not died_until, and then only dead jobs', async () => {
  const dead = [await add('q', 2020), await add('q', 2021), await add('q', 2022)];
  await add('q');
  const during = { died_from: '2021-01-01T00:00:00Z', died_until: '2022-01-01T00:00:00Z' };
  expect((await find({ tag: 'all', ...during })).ids).toEqual([dead[1]]);
  expect((await find({ dead_reason: 'permanent_failure' })).ids).toEqual(dead.toReversed());
  expect((await find({ dead_reason: 'other' })).ids).toEqual([]);
});

test('it gives the errors of as many jobs as it is asked for', async () => {
  const [, id] = [await add('q', 2020), await add('q', 2020), await add('q')];
  expect((await find({ tag: 'all' })).errors).toEqual([]);
  expect((await find({ tag: 'all' }, { errors: 2 })).errors).toEqual([
    { id, fingerprint: 'no', message: 'No.' },
  ]);
});
