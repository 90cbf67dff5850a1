/** What a release has shipped is frozen. Its stored database says what that was. */
import { expect, test } from 'vitest';

import { readRelease } from '../../../functions/platforms/node/migrations/release.ts';
import { readHashes, RELEASES } from './stored/releases.ts';

const checkout = readRelease();
const released = readHashes(RELEASES.at(-1));

test('a released migration never changes', () => {
  const migrations = checkout.migrations.map(({ name, hash }) => ({ name, hash }));
  expect(released.migrations.length).toBeGreaterThan(1);
  expect(migrations.slice(0, released.migrations.length)).toEqual(released.migrations);
});

test('routines change only together with a new migration', () => {
  const hasNewMigration = checkout.migrations.length > released.migrations.length;
  expect(
    hasNewMigration || checkout.hash === released.routines,
    'A routine has changed since the last release. Add a migration, if only with a comment.',
  ).toBe(true);
});
