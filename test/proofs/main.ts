/**
 * `npm run prove -- <name> [--short]` runs experiments that take too long or print too much for `npm test`.
 * Each gets a new database on a real Postgres server, and prints its results.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import pg from 'pg';

import { createPgSql } from '../../functions/platforms/node/pg.ts';
import { startPostgres } from '../../infra/dev/postgres.ts';
import { migrate } from '../../infra/migrate.ts';
import { NODE_PORTS } from '../support/node-ports.ts';
import { addStateChecks } from '../support/sql/state-checks.ts';
import { apps } from './apps/experiment.ts';
import { chaos } from './chaos/experiment.ts';
import { citus } from './citus.ts';
import { createDatabase } from './databases.ts';
import type { Experiment } from './experiment.ts';
import { fairShare } from './fair-share.ts';
import { fuzz } from './fuzz.ts';
import { hundredThousand } from './hundred-thousand.ts';
import { hunt } from './hunt.ts';
import { interleavings } from './interleavings/experiment.ts';
import { mutations } from './mutations.ts';
import { outboxBroker } from './outbox-broker/experiment.ts';
import { outbox } from './outbox.ts';
import { plans } from './plans/experiment.ts';
import { outage, rateLimit } from './quiet-app.ts';
import { races } from './races.ts';
import { retryStormExperiment } from './retry-storm.ts';
import { sagas } from './sagas/experiment.ts';
import { simulation } from './simulation/experiment.ts';
import { steps } from './steps/experiment.ts';
import { upgrade } from './upgrade/experiment.ts';

const EXPERIMENTS: readonly Experiment[] = [
  races,
  hundredThousand,
  plans,
  outboxBroker,
  retryStormExperiment,
  fairShare,
  fuzz,
  outbox,
  simulation,
  mutations,
  interleavings,
  chaos,
  upgrade,
  apps,
  steps,
  sagas,
  citus,
  rateLimit,
  outage,
  hunt,
];
const CONNECTIONS = 24;
/** Options with a value. Each experiment reads those that it knows. */
const VALUE_OPTIONS = [
  'minutes',
  'seed',
  'seeds',
  'from',
  'crashes',
  'failovers',
  'at-once',
  'features',
  'with',
  'without',
  'scene',
  'calls',
  'routine',
  'proofs',
];
/** Options without a value. */
const FLAGS = [
  'schemas',
  'faults',
  'functions',
  'limits',
  'processes',
  'workerd',
  'shop',
  'no-shrink',
];

const { short, help, names, options, unknown } = readArguments(process.argv.slice(2));

if (help || names.length === 0 || unknown.length > 0) {
  if (unknown.length > 0) console.error(`Unknown: ${unknown.join(', ')}\n`);
  console.log('npm run prove -- <name> [<name> …] [--short]\n');
  for (const { name, summary } of EXPERIMENTS) console.log(`  ${name.padEnd(18)} ${summary}`);
  process.exitCode = unknown.length > 0 ? 2 : 0;
} else {
  console.log('Starting a Postgres for this run…');
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-prove-'));
  const postgres = await startPostgres({
    dataDir: folder,
    settings: { max_connections: '500', max_wal_size: '4GB', track_commit_timestamp: 'on' },
  });
  const stop = (): void => void postgres.stop().then(() => process.exit(130));
  // npm passes a signal on, so it comes twice. The second one must not skip the listeners of `exit`.
  process.on('SIGINT', stop);
  process.on('SIGTERM', stop);
  try {
    for (const experiment of EXPERIMENTS.filter((one) => names.includes(one.name))) {
      await prove(experiment);
    }
  } finally {
    await postgres.stop();
    rmSync(folder, { recursive: true, force: true });
    rmSync(postgres.cluster, { recursive: true, force: true });
  }

  async function prove(experiment: Experiment): Promise<void> {
    const { host, port, user, password } = postgres;
    const server = `postgres://${user}:${password}@${host}:${port}`;
    const { url } = await createDatabase(server);
    await migrate({ connectionString: url });
    await addStateChecks(url);
    const pool = new pg.Pool({ connectionString: url, max: CONNECTIONS });
    pool.on('error', () => undefined); // the stopping server closes idle connections
    console.log(`\n${experiment.name}: ${experiment.summary}`);
    try {
      const faults = await experiment.run({
        server,
        pool,
        sql: createPgSql(pool, NODE_PORTS),
        short,
        options,
        print: (line) => console.log(clearLine() + line),
        progress: (line) => {
          if (process.stderr.isTTY) process.stderr.write(`${clearLine()}  ${line}`);
        },
      });
      if (faults === undefined) {
        console.log(`Left out: the proof ${experiment.name}, which this machine can't run`);
        return;
      }
      for (const fault of faults) console.error(`  DOES NOT HOLD: ${fault}`);
      console.log(
        faults.length === 0 ? `  ${experiment.name} holds` : `  ${experiment.name} does not hold`,
      );
      if (faults.length > 0) process.exitCode = 1;
    } finally {
      await pool.end();
    }
  }
}

function clearLine(): string {
  return process.stderr.isTTY ? '\r\u001b[K' : '';
}

function readArguments(args: readonly string[]): {
  readonly short: boolean;
  readonly help: boolean;
  readonly names: readonly string[];
  readonly options: Readonly<Record<string, string>>;
  readonly unknown: readonly string[];
} {
  const { values, positionals, tokens } = parseArgs({
    args: [...args],
    allowPositionals: true,
    strict: false,
    tokens: true,
    options: Object.fromEntries([
      ...['short', 'help', ...FLAGS].map((name) => [name, { type: 'boolean' as const }]),
      ...VALUE_OPTIONS.map((name) => [name, { type: 'string' as const }]),
    ]) as Record<string, { type: 'boolean' | 'string' }>,
  });
  const known = ['short', 'help', ...FLAGS, ...VALUE_OPTIONS];
  return {
    short: values['short'] === true,
    help: values['help'] === true,
    names: positionals,
    options: Object.fromEntries(
      [...VALUE_OPTIONS, ...FLAGS].flatMap((name) => {
        const value = values[name];
        return value === undefined ? [] : [[name, String(value)]];
      }),
    ),
    unknown: [
      ...positionals.filter((name) => !EXPERIMENTS.some((one) => one.name === name)),
      ...tokens.flatMap((token) =>
        token.kind === 'option' && !known.includes(token.name) ? [token.rawName] : [],
      ),
    ],
  };
}
