import { createTemplate, prepareGround } from './world/ground.ts';
import { runSeed, type SeedResult } from './world/run-seed.ts';
import type { Experiment } from '../experiment.ts';
import { inPlaces, runSeeds, type Counts } from '../runner.ts';

const SEEDS = 500;
const SHORT_SEEDS = 25;
/** In every tenth seed, a restart kills the server instead of only cutting connections. */
const CRASHES_EVERY = 10;
/** Number of log lines that are printed for a failed seed. */
const LINES_SHOWN = 60;

export const simulation: Experiment = {
  name: 'simulation',
  summary: `${SEEDS} seeds of a simulated deployment on Postgres; checks the history of each; --seeds N --from M; --short: ${SHORT_SEEDS}`,
  run: async (lab) => {
    await using cleanup = new AsyncDisposableStack();
    const ground = await prepareGround(await createTemplate(lab.server));
    cleanup.defer(() => ground.drop());
    return await runSeeds(lab, {
      command: 'simulation',
      count: lab.short ? SHORT_SEEDS : SEEDS,
      // One at a time, because a seed may crash the server.
      schedule: inPlaces([ground]),
      run: async (seed) => {
        const result = await runSeed(ground, seed, { crash: seed % CRASHES_EVERY === 0 });
        return {
          faults: result.faults.map(({ rule, text }) => `${rule}: ${text}`),
          counts: getCounts(result),
          story: result.log.slice(-LINES_SHOWN).join('\n'),
        };
      },
    });
  },
};

function getCounts({ report, tally }: SeedResult): Counts {
  const { jobs, claims, holds, events, expiries, published, consumed } = report;
  return {
    jobs,
    'events of the log': events,
    claims,
    'claims by people': holds,
    'waits and pauses': report.suspensions,
    'expired leases': expiries,
    'events published': published,
    'events consumed': consumed,
    steps: tally.steps,
    'processes killed': tally.kills,
    'connections cut': tally.resets,
    'restarts of the database': tally.restarts,
    'answers lost': tally.lostAnswers,
    'calls refused with lease_lost': tally.leasesLost,
    'statements that waited for a lock': tally.waits,
    'calls retried after an error': tally.retries,
    'old snapshots held': tally.oldSnapshots,
  };
}
