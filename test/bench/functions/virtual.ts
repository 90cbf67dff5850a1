/** Runs loads in virtual time, where only the design takes time. So the figures don't depend on the machine. */
import { join } from 'node:path';

import { ROOT } from '../../../infra/dev/state-folder.ts';
import type { App } from '../../hosts/package/support/app.ts';
import { installTestClock, pauseClock, startClock } from '../../support/clock.ts';
import { migrateWith } from '../package/measure.ts';
import { startAppProcess, type AppProcess } from '../support/app-process.ts';
import type { BenchContext } from '../support/bench.ts';
import { interleave } from '../support/rounds.ts';
import { bundle } from './bundle.ts';
import type { Load, VirtualHost } from './loads.ts';
import type { AppOptions, Commands, Simulated } from './virtual-app.ts';

export interface Simulation {
  readonly host: VirtualHost;
  readonly load: Load;
  readonly rounds: readonly Simulated[];
}

interface Plan {
  readonly loads: readonly Load[];
  readonly hosts: readonly VirtualHost[];
  readonly repeats: number;
}

/** Each round of a host gets a new process and a new database. */
export async function simulate(
  { server, progress }: BenchContext,
  app: App,
  { loads, hosts, repeats }: Plan,
): Promise<Simulation[]> {
  progress.show('virtual time: building the app');
  const code = await bundle(app, 'test/bench/functions/virtual-app.ts', {
    platform: 'node',
    external: ['pg'],
    // Without this condition, the package's `LeaseholdTimer` is an empty class.
    conditions: ['workerd'],
    alias: { 'cloudflare:workers': join(ROOT, 'test/support/cloudflare-workers.ts') },
    // The AWS client is CommonJS.
    banner: {
      js: "import { createRequire } from 'node:module'; const require = createRequire(import.meta.url);",
    },
  });
  app.write({ 'app.js': code });
  const template = await server.database('virtual');
  const run = async (options: AppOptions): Promise<Simulated[]> => {
    const database = await server.database('virtual_round', template);
    let child: AppProcess<Commands> | undefined;
    try {
      await pauseClock(database.pool);
      await startClock(database.pool, 'paused');
      child = await startAppProcess<Commands>(app.folder, options, {
        DATABASE_URL: database.url,
        LEASEHOLD_SAFETY_SWEEP_MINUTES: 'off',
      });
      return await child.call('runAll');
    } finally {
      await child?.end();
      await database.drop();
    }
  };
  try {
    // Not through the pool, because nobody may stay connected to a template.
    const client = await template.connect();
    await installTestClock(client);
    await client.end();
    await migrateWith(app, template);
    const variants = hosts.map((host) => ({ name: host, measure: () => run({ host, loads }) }));
    const what = 'virtual time';
    const rounds = await interleave(variants, { repeats, warmUps: 0, progress, what });
    return hosts.flatMap((host) =>
      loads.map((load, at) => ({
        host,
        load,
        rounds: (rounds.get(host) ?? []).flatMap((round) => round[at] ?? []),
      })),
    );
  } finally {
    await template.drop();
  }
}
