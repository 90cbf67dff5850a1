import { spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
/** Not the file in `.bin`, which Windows cannot start without a shell. */
const VITEST = join(ROOT, 'node_modules/vitest/vitest.mjs');
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

interface Tally {
  readonly passed: number;
  readonly failed: number;
  readonly skipped: number;
}

interface Result {
  readonly fullName: string;
  readonly status: string;
  readonly tags: readonly string[];
}

/** The used part of vitest's JSON report, which has the format of Jest. */
interface Report {
  readonly numPassedTests: number;
  readonly numFailedTests: number;
  readonly testResults: readonly {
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
      ...(titles
        ? ['--reporter=verbose', '--hideSkippedTests', `--testNamePattern=${titles.source}`]
        : ['--reporter=default']),
      '--reporter=json',
      `--outputFile.json=${report}`,
      ...args,
    ]);
    return tally(readReport(report), exitCode, titles);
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
function tally(report: Report | undefined, exitCode: number, titles?: RegExp): Tally {
  if (!report) return { passed: 0, failed: 1, skipped: 0 };
  const unloaded = report.testResults.filter(
    (file) =>
      file.status === 'failed' && !file.assertionResults.some(({ status }) => status === 'failed'),
  ).length;
  const failed = report.numFailedTests + unloaded;
  return {
    passed: report.numPassedTests,
    failed: failed === 0 && exitCode !== 0 ? 1 : failed,
    skipped: report.testResults
      .flatMap((file) => listSkipped(file.assertionResults))
      .filter(({ fullName }) => titles?.test(fullName) ?? true).length,
  };
}

/** Vitest also reports a test as skipped if its tag puts it in another group than the tests of its file that ran. */
function listSkipped(results: readonly Result[]): Result[] {
  const ran = results.filter(({ status }) => status === 'passed' || status === 'failed');
  const groups = new Set(ran.map(getGroupTag));
  return results.filter(
    (one) => !ran.includes(one) && (ran.length === 0 || groups.has(getGroupTag(one))),
  );
}

function getGroupTag({ tags }: Result): string | undefined {
  return ['release', 'slow'].find((tag) => tags.includes(tag));
}
