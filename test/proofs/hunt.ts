/**
 * Runs the random proofs on new seeds, because their fixed seeds only find faults that come back.
 * The proofs take turns, each with a batch of seeds that begins at a random number.
 */
import { randomInt } from 'node:crypto';

import { apps } from './apps/experiment.ts';
import { dropNewDatabases } from './databases.ts';
import type { Experiment, Lab } from './experiment.ts';
import { sagas } from './sagas/experiment.ts';
import { FIRST_SEEDS } from './sagas/program.ts';
import { simulation } from './simulation/experiment.ts';
import { steps } from './steps/experiment.ts';

interface Turn {
  readonly proof: Experiment;
  readonly flag?: string;
  /** The size of a batch, which should take less than a minute. */
  readonly seeds: number;
  /** Only for sagas, where each million of seeds draws a family of its own. */
  readonly family?: number;
}

const MINUTES = 20;
/** The fixed seeds of a proof, or of a family of sagas, are among its first 10,000. */
const FIXED_SEEDS = 10_000;
const FAMILY_SEEDS = 1_000_000;
/** The generators only use 32 bits of a seed. */
const ALL_SEEDS = 2 ** 31;

const { guide, ...otherFamilies } = FIRST_SEEDS;
const TURNS: readonly Turn[] = [
  { proof: steps, seeds: 200 },
  { proof: sagas, seeds: 100, family: guide },
  { proof: sagas, flag: 'shop', seeds: 40 },
  { proof: apps, seeds: 100 },
  { proof: simulation, seeds: 10 },
  ...Object.values(otherFamilies).map((family) => ({ proof: sagas, seeds: 30, family })),
  { proof: apps, flag: 'functions', seeds: 30 },
  { proof: sagas, flag: 'functions', seeds: 40, family: guide },
  { proof: apps, flag: 'schemas', seeds: 40 },
  { proof: sagas, flag: 'limits', seeds: 20, family: guide },
];
const NAMES = [...new Set(TURNS.map(({ proof }) => proof.name))];

export const hunt: Experiment = {
  name: 'hunt',
  summary: `the random proofs on new seeds; --minutes N (${MINUTES}), --proofs ${NAMES.join()}`,
  run: async (lab) => {
    const minutes = Number(lab.options['minutes'] ?? MINUTES);
    if (!Number.isFinite(minutes) || minutes <= 0)
      throw new Error(`--minutes must be a number above 0, not "${lab.options['minutes']}".`);
    const turns = chooseTurns(lab.options['proofs']?.split(',') ?? NAMES);
    const end = performance.now() + minutes * 60_000;
    const faults: string[] = [];
    const counts = new Map<string, number>();
    for (const turn of cycle(turns)) {
      faults.push(...(await dropNewDatabases(lab.server, () => runBatch(lab, turn))));
      counts.set(turn.proof.name, (counts.get(turn.proof.name) ?? 0) + turn.seeds);
      if (performance.now() >= end) break;
    }
    const ran = NAMES.map((name) => `${counts.get(name) ?? 0} of ${name}`);
    lab.print(`\n  New seeds: ${ran.join(', ')}`);
    return faults;
  },
};

function chooseTurns(names: readonly string[]): Turn[] {
  const unknown = names.find((name) => !NAMES.includes(name));
  if (unknown !== undefined)
    throw new Error(`"${unknown}" isn't a random proof. Choose from ${NAMES.join(', ')}.`);
  return TURNS.filter(({ proof }) => names.includes(proof.name));
}

function* cycle<Item>(items: readonly Item[]): Generator<Item> {
  for (;;) yield* items;
}

/** Returns the faults, each with the command that repeats it. */
async function runBatch(
  lab: Lab,
  { proof, flag, seeds, family }: Turn,
): Promise<readonly string[]> {
  const range = family === undefined ? ALL_SEEDS : FAMILY_SEEDS;
  const from = (family ?? 0) + randomInt(FIXED_SEEDS, range - seeds);
  const command = `npm run prove -- ${proof.name}${flag ? ` --${flag}` : ''} --seeds ${seeds} --from ${from}`;
  const options = { seeds: String(seeds), from: String(from), ...(flag && { [flag]: 'true' }) };
  lab.print(`\n  ${command}`);
  try {
    return (await proof.run({ ...lab, options })) ?? [];
  } catch (error) {
    // A crash is a finding too, and must not lose those of earlier batches.
    console.error(error);
    return [`${String(error)} (its batch: ${command})`];
  }
}
