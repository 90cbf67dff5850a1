import { spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
/** Not the file in `.bin`, which Windows cannot start without a shell. */
const VITEST = join(ROOT, 'node_modules/vitest/vitest.mjs');
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

interface Tally {
  readonly passed: number;
  readonly failed: number;
  readonly skipped: number;
  /** One line for each file with skipped tests. */
  readonly leftOut: readonly string[];
}

interface Result {
  readonly ancestorTitles: readonly string[];
  readonly title: string;
  readonly status: string;
}

/** The used part of vitest's JSON report, which has the format of Jest. */
interface Report {
  readonly numPassedTests: number;
  readonly numFailedTests: number;
  readonly testResults: readonly {
    readonly name: string;
    readonly status: string;
    readonly assertionResults: readonly Result[];
  }[];
}

/**
 * Runs the test files with vitest: all, or those that `args` name. Vitest prints its own report.
 *
 * @param titles runs only the tests whose titles match, and prints each of them. The others don't count as skipped
 */
export async function runVitest(args: readonly string[], titles?: RegExp): Promise<Tally> {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-report-'));
  const report = join(folder, 'report.json');
  // Tests start hundreds of processes. With this, only the first one compiles a file.
  process.env['NODE_COMPILE_CACHE'] = join(folder, 'compiled');
  try {
    const exitCode = await vitest([
      'run',
      `--reporter=${join(import.meta.dirname, 'own-group-reporter.ts')}`,
      ...(titles
        ? ['--reporter=verbose', '--hideSkippedTests', `--testNamePattern=${titles.source}`]
        : ['--reporter=default']),
      '--reporter=json',
      `--outputFile.json=${report}`,
      ...args,
    ]);
    return tally(readReport(report), exitCode);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

function vitest(args: readonly string[]): Promise<number> {
  return new Promise((resolve, reject) => {
    const child = spawn(process.execPath, [VITEST, ...args], { cwd: ROOT, stdio: 'inherit' });
    const forward = (signal: NodeJS.Signals): void => void child.kill(signal);
    for (const signal of SIGNALS) process.on(signal, forward);
    child.once('error', reject);
    child.once('exit', (code) => {
      for (const signal of SIGNALS) process.off(signal, forward);
      resolve(code ?? 1);
    });
  });
}

function readReport(file: string): Report | undefined {
  try {
    return JSON.parse(readFileSync(file, 'utf8')) as Report;
  } catch {
    return undefined;
  }
}

/** Counts one failure for a file that could not be loaded, and one for an error outside of tests. */
function tally(report: Report | undefined, exitCode: number): Tally {
  if (!report) return { passed: 0, failed: 1, skipped: 0, leftOut: [] };
  const unloaded = report.testResults.filter(
    (file) =>
      file.status === 'failed' && !file.assertionResults.some(({ status }) => status === 'failed'),
  ).length;
  const failed = report.numFailedTests + unloaded;
  return {
    passed: report.numPassedTests,
    failed: failed === 0 && exitCode !== 0 ? 1 : failed,
    skipped: report.testResults.flatMap((file) => file.assertionResults.filter(isSkipped)).length,
    leftOut: report.testResults.flatMap(({ name, assertionResults }) => {
      const titles = assertionResults
        .filter(isSkipped)
        .map((one) => nameSkipped(one, assertionResults));
      if (titles.length === 0) return [];
      return `${relative(ROOT, name)} (${titles.length}): ${[...new Set(titles)].join('; ')}`;
    }),
  };
}

function isSkipped({ status }: Result): boolean {
  return status !== 'passed' && status !== 'failed';
}

/** Returns the title of the test's outermost `describe` in which nothing ran, or else its own. */
function nameSkipped({ ancestorTitles, title }: Result, all: readonly Result[]): string {
  const ran = all.filter((one) => !isSkipped(one));
  return (
    ancestorTitles.find(
      (group, depth) => !ran.some((one) => one.ancestorTitles[depth] === group),
    ) ?? title
  );
}
