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

const APPS = 2000;
const FUNCTION_APPS = 500;
const SHORT_APPS = 200;
/** Apps mostly wait. */
const AT_ONCE = 12;
const PRINT_EVERY = 200;

export const apps: Experiment = {
  name: 'apps',
  summary: `${APPS} random apps on the packed package keep eleven rules; --functions: ${FUNCTION_APPS} as functions, under kills and lost responses; --seeds N --from M; --features a,b, --with a,b or --without a,b; --faults: each check can fire; --no-shrink; --at-once N; --short: ${SHORT_APPS}`,
  run: async (lab) => {
    const server = new URL('/', lab.pool.options.connectionString).href.slice(0, -1);
    const usual = lab.options['seeds'] === '1' ? 3 : AT_ONCE;
    await using stage = await openStage(server, Number(lab.options['at-once'] ?? usual));
    return 'faults' in lab.options ? await showFaults(lab, stage) : await runApps(lab, stage);
  },
};

async function runApps(lab: Lab, stage: Stage): Promise<string[]> {
  const { options, print } = lab;
  const from = Number(options['from'] ?? 1);
  const isFunctions = 'functions' in options;
  const all = isFunctions ? FUNCTION_APPS : APPS;
  const count = Number(options['seeds'] ?? (lab.short ? SHORT_APPS : all));
  const [only, without] = [parseFeatures(options['features']), parseFeatures(options['without'])];
  if (isFunctions) only?.push('functions');
  const faultCounts = { killed: 0, lost: 0, cron: 0 };
  const failed: Verdict[] = [];
  const startedAt = performance.now();
  let [done, jobs] = [0, 0];
  await Promise.all(
    Array.from({ length: count }, async (_, index) => {
      const seed = from + index;
      const features = only ?? drawFeatures(seed, isFunctions);
      const verdict = await stage.run(
        seed,
        [...new Set([...features, ...(parseFeatures(options['with']) ?? [])])].filter(
          (name) => !without?.includes(name),
        ),
      );
      const firsts = verdict.violations.filter(({ rule }, at, all) => all[at - 1]?.rule !== rule);
      for (const { rule, text } of firsts) print(`  seed ${seed}, rule ${rule}: ${text}`);
      if (firsts.length > 0) {
        failed.push(verdict);
        // A failure that needs a race may not come again.
        const file = join(tmpdir(), `leasehold-app-${process.pid}-${seed}.log`);
        const { evidence } = verdict;
        writeFileSync(file, [JSON.stringify(evidence.plan), ...describeRun(evidence)].join('\n'));
        print(`  Its history is in ${file}`);
      }
      jobs += verdict.evidence.jobs.length;
      for (const kind of ['killed', 'lost', 'cron'] as const)
        faultCounts[kind] += getNotes(verdict.evidence.notes, kind).length;
      done += 1;
      (done % PRINT_EVERY === 0 ? print : lab.progress)(
        `  ${done} of ${count} apps, ${failed.length} break a rule`,
      );
    }),
  );
  const seconds = Math.round((performance.now() - startedAt) / 1000);
  print(`  ${failed.length} of ${count} apps break a rule (${jobs} jobs, ${seconds} s)`);
  const { killed, lost, cron } = faultCounts;
  print(`  ${killed} kills, ${lost} lost responses, ${cron} calls of the cron after a stall`);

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
    const again = `npm run prove -- apps --seeds 1 --from ${seed} --features ${features.join() || 'none'}`;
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

async function showFaults({ print }: Lab, stage: Stage): Promise<string[]> {
  const verdicts = await Promise.all(FAULTS.map((fault) => showFault(stage, fault)));
  return FAULTS.flatMap(({ rule, name, says = '' }, index) => {
    const { evidence, violations = [] } = verdicts[index] ?? {};
    const found = violations.find((one) => one.rule === rule && one.text.includes(says));
    if (found === undefined) return [`rule ${rule} does not notice that ${name}`];
    print(`  rule ${rule}, ${name}. Seed ${evidence?.plan.seed}: ${found.text}`);
    return [];
  });
}
