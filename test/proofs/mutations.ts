import { hunt, SEEDS_AFTER_SHOWN } from './simulation/hunt.ts';
import { MUTATIONS } from './simulation/mutations.ts';
import type { Experiment } from './experiment.ts';
import { simulationTemplate } from './simulation/experiment-ground.ts';

const SEEDS = 50;

export const mutations: Experiment = {
  name: 'mutations',
  summary: `${MUTATIONS.length} SQL routines with a fault, one after another: one of ${SEEDS} seeds must show each fault; --short: starts with a seed known to show it`,
  run: async (lab) => {
    const where = await simulationTemplate(lab);
    const width = Math.max(...MUTATIONS.map(({ name }) => name.length));
    const faults: string[] = [];
    lab.print(`  ${'fault'.padEnd(width)}  seed  broken rule`);
    for (const mutation of MUTATIONS) {
      lab.progress(mutation.name);
      const seeds = lab.short
        ? { from: mutation.shownBy, count: SEEDS_AFTER_SHOWN }
        : { from: 1, count: SEEDS };
      const caught = await hunt(mutation, where, seeds);
      const seed = String(caught?.seed ?? '-').padStart(4);
      lab.print(`  ${mutation.name.padEnd(width)}  ${seed}  ${mutation.rule}`);
      if (caught === undefined)
        faults.push(
          `${mutation.name}: not found by ${seeds.count} seeds, starting with ${seeds.from}`,
        );
    }
    return faults;
  },
};
