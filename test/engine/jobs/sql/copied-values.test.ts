/** A payload or a result that is copied without its annotations turns each `Date` in it into a string. */
import { expect, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';
import { readCatalogue, readColumns } from '../../../support/sql/catalogue.ts';

const db = await useDatabase();
const columns = await readColumns(db.pool, ['text', 'json', 'jsonb']);
const values = columns.filter((column) => /\.(payload|result)$/.test(column));
const hasTypes = (column: string) => columns.includes(`${column}_types`);

test('each payload and result has a column for its annotations', () => {
  // Events of the outbox go to other services as plain JSON. A schedule has the annotations in its options.
  expect(values.filter((column) => !hasTypes(column)).sort()).toEqual([
    'outbox_events.payload',
    'schedules.payload',
  ]);
});

test('each statement that writes a payload or a result writes its annotations too', async () => {
  const writes = [...(await readCatalogue(db.pool))].flatMap(([routine, { code }]) =>
    [
      ...code.matchAll(
        /(?:insert into|update) leasehold\.(\w+)([^;]*?)\b(?:values|select|where)\b/g,
      ),
    ].flatMap(([, table, targets = '']) =>
      ['payload', 'result']
        .filter(
          (name) => hasTypes(`${table}.${name}`) && new RegExp(`[ (]${name}\\b`).test(targets),
        )
        .map((name) => ({ routine, isWhole: targets.includes(`${name}_types`) })),
    ),
  );
  expect(writes.length).toBeGreaterThan(10);
  // These two write only the error of a dead child, which is plain JSON.
  expect(writes.flatMap(({ routine, isWhole }) => (isWhole ? [] : [routine]))).toEqual([
    'decide_join',
    'reopen',
  ]);
});
