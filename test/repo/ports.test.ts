/** Time, randomness and environment variables come through ports, so that tests can control them. */
import { expect, test } from 'vitest';
import { sourceFiles } from '../../infra/generate/source-files.ts';
import { usesOf } from './syntax.ts';

const BANNED: Readonly<Record<string, string>> = {
  'Date.now': 'the Clock port (or the database clock)',
  'new Date()': 'the Clock port (or the database clock)',
  'performance.now': 'the Clock port',
  'Math.random': 'the Random port',
  'crypto.randomUUID': 'the Ids port',
  'crypto.getRandomValues': 'the Random or Ids port',
  'process.env': 'config that arrives as a value',
  'setTimeout()': 'the Timer port',
  'setInterval()': 'the Timer port',
};

/** The files that implement those ports. */
const IMPLEMENTS_PORTS = new Set([
  'shared/lib/web-ports.ts',
  'functions/dashboard/client/browser-ports.ts',
  'functions/testing/pglite.ts', // It is the clock and the host of an app's tests.
  'functions/testing/world.ts', // It is time and chance for a job under test.
]);
/** There, the settings are in the environment of the process, and `leasehold()` reads them. */
const IN_NODE = /^functions\/platforms\/(?:aws|node|serverless)\//;

test('shared/ and functions/ use time, randomness and the environment only through ports', () => {
  const wrong = [...sourceFiles('shared', ['.ts']), ...sourceFiles('functions', ['.ts', '.tsx'])]
    .filter(({ path }) => !IMPLEMENTS_PORTS.has(path))
    .flatMap((file) =>
      [...usesOf(file)]
        .map((use) => use.replace(/^globalThis\./, ''))
        .flatMap((use) => {
          if (use === 'process.env' && IN_NODE.test(file.path)) return [];
          // Jobs belong to the user, so they may wait.
          if (use === 'setTimeout()' && file.path.startsWith('functions/service/')) return [];
          const instead = BANNED[use];
          return instead === undefined ? [] : [`${file.path}: ${use}; use ${instead}`];
        }),
    );
  expect(wrong).toEqual([]);
});
