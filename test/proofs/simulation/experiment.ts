import { simulatedGround } from './experiment-ground.ts';
import { runSeed, type SeedResult } from './world/run-seed.ts';
import type { Experiment, Lab } from '../experiment.ts';

const SEEDS = 500;
const SHORT_SEEDS = 25;
/** In every tenth seed, a restart kills the server instead of only cutting connections. */
const CRASHES_EVERY = 10;
const PRINT_EVERY = 50;
/** Number of log lines that are printed for a failed seed. */
const LINES_SHOWN = 60;

export const simulation: Experiment = {
  name: 'simulation',
  summary: `${SEEDS} seeds of a simulated deployment on Postgres; checks the history of each; --seeds N --from M; --short: ${SHORT_SEEDS}`,
  run: async (lab) => {
    const from = Number(lab.options['from'] ?? 1);
    const count = Number(lab.options['seeds'] ?? (lab.short ? SHORT_SEEDS : SEEDS));
    const ground = await simulatedGround(lab);
    const sums: Record<string, number> = {};
    const faults: string[] = [];
    const startedAt = performance.now();
    try {
      for (let seed = from; seed < from + count; seed += 1) {
        const result = await runSeed(ground, seed, { crash: seed % CRASHES_EVERY === 0 });
        add(sums, result);
        faults.push(...show(lab, result));
        const done = seed - from + 1;
        const status = `${done} of ${count} seeds, ${faults.length} faults`;
        if (done % PRINT_EVERY === 0) lab.print(`  ${status}`);
        else lab.progress(status);
      }
    } finally {
      await ground.drop();
    }
    for (const [what, sum] of Object.entries(sums))
      lab.print(`  ${String(sum).padStart(8)}  ${what}`);
    const seconds = (performance.now() - startedAt) / 1000;
    lab.print(
      `  ${count} seeds, starting with ${from}, ${(seconds / count).toFixed(2)} s per seed`,
    );
    return faults;
  },
};

/** Prints the end of the log, if the seed has faults. */
function show({ print }: Lab, { seed, faults, log }: SeedResult): string[] {
  if (faults.length === 0) return [];
  print('');
  for (const line of log.slice(-LINES_SHOWN)) print(`  ${line}`);
  const again = `npm run prove -- simulation --seeds 1 --from ${seed}`;
  return faults.map(({ rule, text }) => `seed ${seed}: ${rule}: ${text} (again: ${again})`);
}

function add(sums: Record<string, number>, { report, tally }: SeedResult): void {
  const { jobs, claims, holds, events, expiries, published, consumed } = report;
  const counts: Record<string, number> = {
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
  for (const [what, count] of Object.entries(counts)) sums[what] = (sums[what] ?? 0) + count;
}
