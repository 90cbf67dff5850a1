import { hunt, SEEDS_AFTER_SHOWN } from './simulation/hunt.ts';
import { MUTATIONS } from './simulation/mutations.ts';
import type { Experiment } from './experiment.ts';
import { inPlaces, showFaults } from './runner.ts';
import { createTemplate } from './simulation/world/ground.ts';

const SEEDS = 50;

export const mutations: Experiment = {
  name: 'mutations',
  summary: `${MUTATIONS.length} SQL routines with a fault, one after another: one of ${SEEDS} seeds must show each fault; --short: starts with a seed known to show it`,
  run: async (lab) => {
    const schedule = inPlaces([await createTemplate(lab.server)]);
    return await showFaults(lab, MUTATIONS, schedule, (mutation, where) => {
      const seeds = lab.short
        ? { from: mutation.shownBy, count: SEEDS_AFTER_SHOWN }
        : { from: 1, count: SEEDS };
      return hunt(mutation, where, seeds);
    });
  },
};
