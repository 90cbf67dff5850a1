/**
 * Random apps on the packed package, against eleven rules that hold for any combination of features.
 *
 *     seed ─▶ features.ts ─▶ plan.ts ─▶ app.ts, run.ts ─▶ evidence.ts ─▶ rules.ts
 *
 * A seed fixes the app, but not the order in which its parts meet. So a failure that needs a race may take several runs.
 */
import { writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { describeRun, getNotes } from './evidence.ts';
import { FAULTS } from './faults.ts';
import { drawFeatures, FEATURE_NAMES } from './features.ts';
import type { FeatureName } from './features.ts';
import { RULES } from './rules.ts';
import { breaks, showFault, shrink } from './search.ts';
import { openStage } from './stage.ts';
import type { Stage, Verdict } from './stage.ts';
import type { Experiment, Lab } from '../experiment.ts';
import { runSeeds, showFaults, type Scheduler } from '../runner.ts';

const APPS = 2000;
const FUNCTION_APPS = 500;
const SHORT_APPS = 200;
/** Apps mostly wait. */
const AT_ONCE = 12;

/** The stage itself makes each app wait for a free database. */
const allAtOnce: Scheduler<void> = (items, run) => Promise.all(items.map((item) => run(item)));

export const apps: Experiment = {
  name: 'apps',
  summary: `${APPS} random apps on the packed package keep eleven rules; --functions: ${FUNCTION_APPS} as functions, under kills and lost responses; --schemas: two in each database; --seeds N --from M; --features a,b, --with a,b or --without a,b; --faults: each check can fire; --no-shrink; --at-once N; --short: ${SHORT_APPS}`,
  run: async (lab) => {
    const usual = lab.options['seeds'] === '1' ? 3 : AT_ONCE;
    await using stage = await openStage(
      lab.server,
      Number(lab.options['at-once'] ?? usual),
      'schemas' in lab.options,
    );
    return 'faults' in lab.options
      ? await showFaults(lab, FAULTS, allAtOnce, (fault) => showFault(stage, fault))
      : await runApps(lab, stage);
  },
};

async function runApps(lab: Lab, stage: Stage): Promise<string[]> {
  const { options, print } = lab;
  const isFunctions = 'functions' in options;
  const command = 'schemas' in options ? 'apps --schemas' : 'apps';
  const all = isFunctions ? FUNCTION_APPS : APPS;
  const [only, without] = [parseFeatures(options['features']), parseFeatures(options['without'])];
  if (isFunctions) only?.push('functions');
  const failed: Verdict[] = [];
  // The faults are reported below, by rule, each with the smallest app that shows it.
  await runSeeds(lab, {
    command: isFunctions ? `${command} --functions` : command,
    count: lab.short ? SHORT_APPS : all,
    schedule: allAtOnce,
    run: async (seed) => {
      const features = only ?? drawFeatures(seed, isFunctions);
      const verdict = await stage.run(
        seed,
        [...new Set([...features, ...(parseFeatures(options['with']) ?? [])])].filter(
          (name) => !without?.includes(name),
        ),
      );
      const firsts = verdict.violations.filter(({ rule }, at, all) => all[at - 1]?.rule !== rule);
      if (firsts.length > 0) failed.push(verdict);
      const { jobs, notes } = verdict.evidence;
      return {
        faults: firsts.map(({ rule, text }) => `rule ${rule}: ${text}`),
        counts: {
          jobs: jobs.length,
          kills: getNotes(notes, 'killed').length,
          'imports that were cut': getNotes(notes, 'cut').length,
          'letters from code that outlived its attempt or step': getNotes(notes, 'outlived').length,
          'fan-outs': getNotes(notes, 'fanned').length,
          'lost responses': getNotes(notes, 'lost').length,
          'calls of the cron after a stall': getNotes(notes, 'cron').length,
        },
        story: firsts.length > 0 ? `  Its history is in ${saveHistory(verdict)}` : '',
      };
    },
  });

  const byRule = RULES.map(({ text }, index) => ({
    rule: index + 1,
    text,
    broken: failed.filter((verdict) => breaks(verdict, index + 1)),
  }));
  for (const { rule, text, broken } of byRule)
    print(`  ${String(broken.length).padStart(6)}  ${rule}. ${text}`);
  const faults = byRule.map(async ({ rule, broken: [first] }) => {
    if (first === undefined) return [];
    const { evidence, violations } =
      'no-shrink' in options ? first : await shrink(stage, first, rule);
    const { seed, features } = evidence.plan;
    print(`\n  Rule ${rule}, seed ${seed}: ${JSON.stringify(evidence.plan)}`);
    for (const line of describeRun(evidence)) print(line);
    const again = `npm run prove -- ${command} --seeds 1 --from ${seed} --features ${features.join() || 'none'}`;
    return [`rule ${rule}: ${violations.find((one) => one.rule === rule)?.text} (again: ${again})`];
  });
  return (await Promise.all(faults)).flat();
}

function parseFeatures(list: string | undefined): FeatureName[] | undefined {
  if (list === 'none') return [];
  return list?.split(',').map((word) => {
    const name = FEATURE_NAMES.find((one) => one === word);
    if (name === undefined)
      throw new Error(`"${word}" is no feature. Choose from ${FEATURE_NAMES.join(', ')}.`);
    return name;
  });
}

/** Writes the run to a file and returns its path, because a failure that needs a race may not come again. */
function saveHistory({ evidence }: Verdict): string {
  const file = join(tmpdir(), `leasehold-app-${process.pid}-${evidence.plan.seed}.log`);
  writeFileSync(file, [JSON.stringify(evidence.plan), ...describeRun(evidence)].join('\n'));
  return file;
}
