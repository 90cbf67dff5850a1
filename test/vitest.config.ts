import { fileURLToPath } from 'node:url';
import { defineConfig, type TestUserConfig } from 'vitest/config';
import { poolerBinary } from './support/pooler.ts';

const root = fileURLToPath(new URL('..', import.meta.url));

/** Tests that need the built Worker. CI runs them for each change. */
const SLOW_WORKERD = [
  'test/acceptance/cloudflare/{service,wrangler}.test.ts',
  'test/browser/**/*.test.ts',
];
/** Installations, kills and storms. CI runs them for each change. */
const SLOW = [
  'test/accept/accept.test.ts',
  'test/acceptance/**/*.test.ts',
  'test/examples/**/*.test.ts',
  'test/front/node.test.ts',
  'test/mcp/fuzz.test.ts',
  'test/migrations/{exchange,oldest-postgres}.test.ts',
  'test/outbox/{late-commits,racing-relays}.test.ts',
  'test/package/**/*.test.ts',
  'test/races/racing-claimers.test.ts',
  'test/recipes/**/*.test.ts',
  'test/routes/{fuzz,rotation}.test.ts',
  'test/start/**/*.test.ts',
  'test/steps/{idle,kills}.test.ts',
  'test/wake/{chains,lost-wakes}.test.ts',
  'test/worker/kills.test.ts',
];
/** These run on demand, and before a release. */
const RELEASE = [
  // Exact counts of plans, pages, statements and log bytes. Read docs/benchmarks/ before you raise a number.
  'test/**/*plans.test.ts',
  'test/sql/leases/claim-pages.test.ts',
  'test/sql/plans/*',
  'test/simulation/**/*.test.ts',
  'test/accept/hosts.test.ts',
  'test/broker/**/*.test.ts',
  'test/recipes/{migration-tools,vite}.test.ts',
  'test/front/!(node|workerd).test.ts',
  'test/front/*/*.test.ts',
];
const RELEASE_WORKERD = [
  'test/browser/{front,long-list,screens}.test.ts',
  'test/front/workerd.test.ts',
];
const NOT_QUICK = [...SLOW, ...SLOW_WORKERD, ...RELEASE, ...RELEASE_WORKERD];
/** Tests of the database, without the tests of the tools around it. */
const DATABASE_TESTS = ['sql', 'races', 'routes', 'outbox'].map(
  (folder) => `test/${folder}/**/*.test.ts`,
);

const everywhere: TestUserConfig = {
  testTimeout: 30_000,
  hookTimeout: 60_000,
  // A poll waits for a state, not for speed. The default of 1 s is too short on a busy machine.
  expect: { poll: { timeout: 10_000 } },
  restoreMocks: true,
  // A worker runs many files, and imports the product once. Its next run reuses the compiled modules.
  isolate: false,
  fsModuleCache: true,
  setupFiles: ['test/support/file-setup.ts'],
};

/** Builds the Worker and installs the shop, once per run and only when one of these tests runs. */
const builds = {
  globalSetup: ['test/support/build-setup.ts', 'test/browser/support/install-setup.ts'],
};

export default defineConfig({
  root,
  test: {
    // Starts one Postgres for each worker, once for all projects.
    globalSetup: ['test/support/global-setup.ts'],
    pool: 'forks',
    // Most tests wait for Postgres or for workerd, not for their own processor.
    maxWorkers: 3,
    teardownTimeout: 30_000,
    projects: [
      project('quick', ['test/**/*.test.ts'], { exclude: [...NOT_QUICK, '**/node_modules/**'] }),
      project('slow', SLOW, { exclude: [...SLOW_WORKERD, ...RELEASE, ...RELEASE_WORKERD] }),
      project('slow-workerd', SLOW_WORKERD, { exclude: RELEASE_WORKERD, ...builds }),
      project('release', RELEASE),
      project('release-workerd', RELEASE_WORKERD, builds),
      // the same tests behind PgBouncer in transaction mode, with two server connections.
      ...(poolerBinary() === undefined
        ? []
        : [
            project('pooled', DATABASE_TESTS, {
              exclude: NOT_QUICK,
              provide: { pooled: true },
            }),
          ]),
    ],
  },
});

function project(name: string, include: string[], more: TestUserConfig = {}) {
  return { root, test: { ...everywhere, name, include, ...more } };
}
