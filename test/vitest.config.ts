/**
 * The groups of tests. A file belongs to the first list that matches it, from the bottom up, so no file is left out:
 * the release group, the slow tests, the quick tests, and all others. `npm test -- --slow` runs those others too.
 */
import { fileURLToPath } from 'node:url';
import { defineConfig, type TestUserConfig } from 'vitest/config';
import { poolerBinary } from './support/pooler.ts';

const root = fileURLToPath(new URL('..', import.meta.url));

/** `npm test`: the core. It must take at most 4 minutes on two cores. */
const QUICK = inFolders(
  'sql',
  'races',
  'worker',
  'dispatch',
  'wake',
  'steps',
  'schedules',
  'transaction',
  'outbox',
  'inbox',
  'routes/access',
  'routes/work',
  'unit',
);
/** Hosts, installations, other libraries, kills, storms, real time limits and exhaustive searches. */
const SLOW = [
  ...inFolders('acceptance', 'apps', 'examples', 'package', 'recipes', 'start'),
  'test/router/node.test.ts',
  'test/outbox/{late-commits,racing-relays}.test.ts',
  'test/races/racing-claimers.test.ts',
  'test/routes/access/marked-data.test.ts',
  'test/steps/{fuzz,lost-commits,rehearse,time-limit}.test.ts',
  'test/transaction/adapters.test.ts',
  'test/{steps,worker}/kills.test.ts',
  'test/wake/lost-wakes.test.ts',
  'test/wake/quiet/*.test.ts',
];
/** The same, with the built Worker. */
const SLOW_WORKERD = [
  ...inFolders('browser'),
  'test/acceptance/cloudflare/{service,wrangler}.test.ts',
];
/** These run each night, and before a release. */
const RELEASE = [
  // Exact counts of plans, pages, statements and log bytes. Read docs/benchmarks/ before you raise a number.
  'test/**/*plans.test.ts',
  'test/sql/leases/claim-pages.test.ts',
  'test/steps/idle.test.ts',
  'test/jobs/largest-batches.test.ts',
  ...inFolders('sql/plans', 'simulation', 'broker', 'accept', 'peers'),
  'test/apps/faults.test.ts',
  'test/alerts/on-call.test.ts',
  'test/{acceptance/chat,acceptance/hints,acceptance/tx,output/long-chat}.test.ts',
  'test/examples/chat-providers.test.ts',
  // The package beside other tools and versions, which a change of behaviour rarely breaks.
  'test/recipes/{app-tests,migration-tools,sentry,stripe,supabase}.test.ts',
  'test/package/{builds,node-versions}.test.ts',
  'test/router/!(node|workerd).test.ts',
  'test/router/*/*.test.ts',
];
const RELEASE_WORKERD = [
  'test/browser/{router,long-list,screens,site}.test.ts',
  'test/router/workerd.test.ts',
];
/** This suite has deadlines that we don't set, so it runs alone. */
const WORKFLOW_SDK = ['test/examples/workflow-sdk.test.ts'];
/** Their compilers take both cores, so the others wait for them. */
const FRAMEWORKS = ['test/recipes/{cdk,existing-apps,first-job,open-next,vite}.test.ts'];
const ALL_RELEASE = [...RELEASE, ...RELEASE_WORKERD, ...WORKFLOW_SDK, ...FRAMEWORKS];
const LONG = [...SLOW, ...SLOW_WORKERD, ...ALL_RELEASE];

const everywhere: TestUserConfig = {
  // It only ends a test that hangs. A busy machine can be ten times slower than an idle one.
  testTimeout: 60_000,
  hookTimeout: 60_000,
  // A poll waits for a state, not for speed. The default of 1 s is too short on a busy machine.
  expect: { poll: { timeout: 10_000 } },
  restoreMocks: true,
  // A worker runs many files, and imports the product once.
  isolate: false,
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
    // Vitest starts the projects in the order of their names. So the short files of the last one fill the gaps at the end.
    projects: [
      project('quick', QUICK, { exclude: LONG }),
      project('slow-1-hosts', SLOW, { exclude: [...SLOW_WORKERD, ...ALL_RELEASE] }),
      project('slow-2-workerd', SLOW_WORKERD, { exclude: ALL_RELEASE, ...builds }),
      project('slow-3-others', ['test/**/*.test.ts'], {
        exclude: [...QUICK, ...LONG, '**/node_modules/**'],
      }),
      project('release-workflow-sdk', WORKFLOW_SDK, { sequence: { groupOrder: 1 } }),
      project('release-frameworks', FRAMEWORKS, { sequence: { groupOrder: 2 } }),
      project('release', RELEASE, { sequence: { groupOrder: 3 } }),
      project('release-workerd', RELEASE_WORKERD, { ...builds, sequence: { groupOrder: 3 } }),
      // The tests of the database again, behind PgBouncer in transaction mode, with two server connections.
      ...(poolerBinary() === undefined
        ? []
        : [
            project('pooled', inFolders('sql', 'races', 'routes', 'outbox'), {
              exclude: [
                ...LONG,
                ...inFolders('routes/access'),
                'test/routes/{fuzz,rotation}.test.ts',
              ],
              provide: { pooled: true },
            }),
          ]),
    ],
  },
});

function project(name: string, include: string[], more: TestUserConfig = {}) {
  return { root, test: { ...everywhere, name, include, ...more } };
}

function inFolders(...folders: string[]): string[] {
  return folders.map((folder) => `test/${folder}/**/*.test.ts`);
}
