/**
 * `npm run mutants -- <subject>` lists the faults in a subject's SQL that the quick tests would miss.
 *
 * The tests first run once with a probe before each changed statement, to learn which of them reach it. Each mutant then runs
 * only against those, until one fails. Probes and mutants go into the test databases, so no file changes.
 */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { Command } from 'commander';
import pg from 'pg';
import { BaseSequencer, createVitest } from 'vitest/node';
import type { TestCase, TestModule, TestSpecification, Vitest } from 'vitest/node';

import { readRoutines } from '../../functions/platforms/node/migrations/routines.ts';
import { applyEdit, generateMutants } from './generate.ts';
import type { Mutant } from './generate.ts';

interface LocatedMutant extends Mutant {
  readonly file: string;
  readonly line: number;
}

/** What it costs to load one more test file, roughly. */
const FILE_MS = 150;
/** Its tests build on each other, so a selection of them would fail with any mutant. */
const ORDERED_FILE = 'test/api/contract/answers.test.ts';

const command = new Command('npm run mutants --')
  .argument(
    '<subject...>',
    'a folder or file in migrations/routines/, such as leases or lib/roles.sql',
  )
  .option('--sample <count>', 'try only this many mutants of each subject', Number, Infinity)
  .option('--seed <number>', 'which sample', '1')
  .option('--since <commit>', 'try only lines that this commit does not have')
  .option('--only <id...>', 'try only these mutants')
  .option('--tests <path...>', 'use only these files or folders of the quick tests')
  .option('--seconds <number>', 'use only this much test time for each mutant', Number, Infinity)
  .option('--list', 'print the mutants, and run nothing')
  .parse();
const options = command.opts<{
  sample: number;
  seed: string;
  seconds: number;
  since?: string;
  only?: string[];
  tests?: string[];
  list?: true;
}>();

// The command `vitest` sets these, but its API does not. The product reads them.
Object.assign(process.env, { NODE_ENV: 'test', VITEST: 'true' });

const routines = readRoutines();
const oldLines = options.since === undefined ? undefined : readLines(options.since);
const mutants = command.args.flatMap(chooseMutants);
const unknown = options.only?.filter((id) => !mutants.some((mutant) => mutant.id === id)) ?? [];
if (unknown.length > 0) command.error(`These subjects have no mutant ${unknown.join(', ')}.`);
if (options.list) for (const mutant of mutants) console.log(describe(mutant));
else {
  console.log(`Finding the tests that reach ${mutants.length} mutants.`);
  const survivors = await findSurvivors(await runWithProbes());
  console.log(`\n${survivors.length} of ${mutants.length} mutants survived.`);
  for (const mutant of survivors) console.log(describe(mutant));
  // Vitest has set the exit code for each killed mutant.
  process.exit(survivors.length === 0 ? 0 : 1);
}

function chooseMutants(subject: string): LocatedMutant[] {
  const files = globSync(
    `migrations/routines/${subject}${subject.endsWith('.sql') ? '' : '/*.sql'}`,
  );
  if (files.length === 0) command.error(`There is no SQL in migrations/routines/${subject}.`);
  const all = files.toSorted().flatMap((file) => {
    const source = readFileSync(file, 'utf8');
    const lines = source.split('\n');
    const ofFile = [...routines].flatMap(([name, text]) => {
      const at = source.indexOf(text.slice(0, text.indexOf('\nlanguage ')));
      return (at === -1 ? [] : generateMutants(name, routines)).map((mutant) => ({
        ...mutant,
        file,
        line: (source.slice(0, at) + text.slice(0, mutant.from)).split('\n').length,
      }));
    });
    return ofFile.filter(({ line }) => !oldLines?.has(lines[line - 1]?.trim() ?? ''));
  });
  const lot = ({ id }: Mutant) => createHash('sha256').update(`${options.seed}${id}`).digest();
  const drawn = all.toSorted((a, b) => lot(a).compare(lot(b))).slice(0, options.sample);
  return all.filter((mutant) => options.only?.includes(mutant.id) ?? drawn.includes(mutant));
}

/** The lines of all routines at a commit. Unlike a diff, this doesn't take a function that has only moved for a new one. */
function readLines(commit: string): Set<string> {
  const args = ['grep', '-h', '', commit, '--', 'migrations/routines'];
  const text = execFileSync('git', args, { encoding: 'utf8', maxBuffer: Infinity });
  return new Set(text.split('\n').map((line) => line.trim()));
}

/** Returns the tests that passed. The others prove nothing, because they would fail with any mutant. */
async function runWithProbes(): Promise<TestCase[]> {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-probes-'));
  chmodSync(folder, 0o777); // Postgres may run as another user
  const vitest = await openVitest({});
  try {
    vitest.provide('probeFolder', folder);
    vitest.provide('patch', buildProbes(folder));
    for (const { config } of vitest.projects)
      config.setupFiles.push(join(import.meta.dirname, 'read-probes.ts'));
    const { testModules } = await vitest.runTestSpecifications(
      await vitest.globTestSpecifications(options.tests),
    );
    for (const file of testModules.filter((one) => !one.ok()))
      console.log(`Left out, because it fails without a mutant: ${describeFailure(file)}`);
    const passed = testModules
      .filter((file) => file.relativeModuleId !== ORDERED_FILE)
      .flatMap((file) => [...file.children.allTests('passed')]);
    if (passed.length === 0) throw new Error('No test passed. Check --tests, and run npm test.');
    return passed;
  } finally {
    await vitest.close();
    rmSync(folder, { recursive: true, force: true });
  }
}

/** A probe writes a file, because that also works in a transaction that is read-only or rolls back. */
function buildProbes(folder: string): string {
  const probed = [...Map.groupBy(mutants, ({ routine }) => routine)].map(([routine, list]) => {
    let text = routines.get(routine) ?? '';
    // Not `perform`, because that changes `found`.
    const verb = text.includes('language plpgsql') ? 'assert' : 'select';
    for (const at of new Set(list.map(({ probeAt }) => probeAt).toSorted((a, b) => b - a)))
      text = applyEdit(text, {
        from: at,
        to: at,
        replacement: ` ${verb} test_probe('${routine}-${at}'); `,
      });
    return text;
  });
  return `create function pg_catalog.test_probe(p_name text) returns boolean language plpgsql security definer as $$
    begin
      execute format('copy (select) to %L', concat(${pg.escapeLiteral(folder)}, '/', current_setting('port'), '.', p_name));
      return true;
    end $$;
    ${probed.join('\n')}`;
}

async function findSurvivors(tests: readonly TestCase[]): Promise<LocatedMutant[]> {
  const survivors = new Set<Mutant>();
  const queue = mutants.entries();
  const work = async (): Promise<void> => {
    const vitest = await openVitest({ maxWorkers: 1, bail: 1, testTimeout: 20_000 });
    try {
      for (const [at, mutant] of queue) {
        const probe = `${mutant.routine}-${mutant.probeAt}`;
        const reaching = tests.filter((test) => test.meta().probes?.includes(probe));
        const chosen = chooseTests(mutant, reaching);
        const killer = chosen.length === 0 ? undefined : await findKiller(vitest, mutant, chosen);
        if (killer === undefined) survivors.add(mutant);
        const verdict =
          killer ?? `SURVIVED ${chosen.length} of the ${reaching.length} tests that reach it`;
        console.log(`${at + 1}/${mutants.length} ${mutant.id}: ${verdict}`);
      }
    } finally {
      await vitest.close();
    }
  };
  await Promise.all(Array.from({ length: Math.min(availableParallelism(), mutants.length) }, work));
  return mutants.filter((mutant) => survivors.has(mutant));
}

/** The likeliest killers come first: tests whose path and title share words with the mutant's file and routine. */
function chooseTests(mutant: LocatedMutant, tests: readonly TestCase[]): TestCase[] {
  const names = [basename(dirname(mutant.file)), basename(mutant.file, '.sql'), mutant.routine];
  const words = names.flatMap((name) => name.split('_')).filter((word) => word.length > 2);
  const closeness = (test: TestCase) =>
    words.filter((word) => `${test.module.relativeModuleId} ${test.fullName}`.includes(word))
      .length;
  const files = new Set<unknown>();
  let ms = 0;
  return tests
    .toSorted((a, b) => closeness(b) - closeness(a))
    .filter((test) => {
      const fits = ms + files.size * FILE_MS < options.seconds * 1000;
      ms += test.diagnostic()?.duration ?? 0;
      files.add(test.module);
      return fits;
    });
}

async function findKiller(
  vitest: Vitest,
  mutant: Mutant,
  tests: readonly TestCase[],
): Promise<string | undefined> {
  vitest.provide('patch', applyEdit(routines.get(mutant.routine) ?? '', mutant));
  const files = [...Map.groupBy(tests, (test) => test.module.moduleId)].map(([path, list]) =>
    vitest
      .getProjectByName('quick')
      .createSpecification(path, { testIds: list.map(({ id }) => id) }),
  );
  // Otherwise the result would include the files of earlier mutants.
  vitest.state.filesMap.clear();
  const { testModules } = await vitest.runTestSpecifications(files);
  const failed = testModules.find((file) => !file.ok());
  return failed && `killed by ${describeFailure(failed)}`;
}

function describeFailure(file: TestModule): string {
  const [test] = file.children.allTests('failed');
  const [error] = test?.result().errors ?? file.errors();
  return `${file.relativeModuleId}: ${test?.name ?? 'its set-up'} (${error?.message.split('\n')[0]})`;
}

async function openVitest(settings: {
  maxWorkers?: number;
  bail?: number;
  testTimeout?: number;
}): Promise<Vitest> {
  const sequence = {
    sequencer: class extends BaseSequencer {
      override sort = (files: TestSpecification[]) => Promise.resolve(files);
    },
  };
  // The configuration then adds the slow cases to the quick project.
  process.env['TEST_MUTANTS'] = '1';
  const vitest = await createVitest({
    watch: false,
    project: 'quick',
    reporters: [{}],
    sequence,
    ...settings,
  });
  await vitest.standalone();
  return vitest;
}

function describe({ id, file, line, routine, from, to, replacement }: LocatedMutant): string {
  const original = routines.get(routine)?.slice(from, to).replaceAll(/\s+/g, ' ');
  return `${file}:${line} ${id}: ${original} -> ${replacement || '(nothing)'}`;
}
