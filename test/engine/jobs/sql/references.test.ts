import { expect, test } from 'vitest';

import { withApp } from '../../../../shared/jobs/keys.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

test('a reference may be an id in capitals, or without its dashes', async () => {
  const id = await addJob(db.sql);
  const given = [id.toUpperCase(), id.replaceAll('-', ''), 'no id'];
  const references = JSON.stringify(given.map((ref) => withApp(db, ref)));
  const found = await db.select('select id from leasehold.find_referenced($1)', references);
  expect(found).toEqual([id, id]);
});
