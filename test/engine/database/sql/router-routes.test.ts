import { afterAll, expect, test } from 'vitest';
import { withClient } from '../../../../infra/router/addresses.ts';
import { routinesSql } from '../../../../infra/router/generate.ts';
import { readSignatures } from '../../../../infra/router/signatures.ts';
import { LOCAL, writeRoute } from '../../../../infra/router/routes.ts';
import { readPublicRoutines } from '../../../../functions/platforms/node/migrations/routines.ts';
import { createTestDatabase } from '../../../support/database.ts';

const db = await createTestDatabase();
afterAll(() => db.drop());
const routines = await withClient(db.pgUrl, readSignatures);
const routes = readPublicRoutines();

test('each routine that a role may run names its route, and no other', () => {
  const names = routines.filter(({ isPublic }) => isPublic).map(({ name }) => name);
  expect([...routes.keys()].toSorted()).toEqual([...new Set(names)].toSorted());
});

test('each route uses all parameters of its routine', () => {
  const unused = routines.flatMap((routine) => {
    const route = routes.get(routine.name)?.route;
    if (route === undefined || route === LOCAL) return [];
    const words = new Set(writeRoute(route, routine).split(/\W/));
    return routine.parameters
      .filter(({ name }) => !words.has(name))
      .map(({ name }) => `${routine.name}: ${name}`);
  });
  expect(unused).toEqual([]);
});

test('no shard router is written for a database with other routines', async () => {
  await db.pool.query('alter function leasehold.cancel rename to call_off');
  const renamed = await withClient(db.pgUrl, readSignatures);
  expect(() => routinesSql(renamed)).toThrow(
    'the routine call_off has no route, the route cancel has no routine',
  );
});
