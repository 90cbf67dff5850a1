import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';
import { stringify } from 'yaml';

import type { Sample } from '../../../../shared/api/metrics.ts';

export const NO_PROMTOOL =
  'There is no promtool on this machine. On Debian: apt-get install prometheus';

/** The checker of Prometheus from the Debian package, or undefined if this machine has none. */
export function promtoolBinary(): string | undefined {
  return (process.env['PATH'] ?? '')
    .split(delimiter)
    .filter((folder) => folder !== '')
    .map((folder) => join(folder, 'promtool'))
    .find((file) => existsSync(file));
}

/** Runs promtool. Rejects with its output if it finds an error. */
export async function promtool(...parameters: readonly string[]): Promise<string> {
  const binary = promtoolBinary();
  if (binary === undefined) throw new Error(NO_PROMTOOL);
  const result = await promisify(execFile)(binary, parameters).catch(
    (error: Error & { stdout?: string; stderr?: string }) => {
      throw new Error(`${error.stdout ?? ''}${error.stderr ?? ''}`);
    },
  );
  return result.stdout;
}

/** Each situation lasts this many hours before the rules are checked. */
const HOURS = 4;

/**
 * Returns the names of the rules that fire in each situation, from the engine of Prometheus. Times in the samples are
 * in seconds from the start of the situation.
 */
export async function firingAlerts(
  rules: string,
  alerts: readonly string[],
  worlds: Readonly<Record<string, readonly Sample[]>>,
): Promise<Readonly<Record<string, readonly string[]>>> {
  const folder = await mkdtemp(join(tmpdir(), 'leasehold-rules-'));
  try {
    const tests = Object.entries(worlds).map(([name, samples]) => ({
      name,
      interval: '1m',
      input_series: samples.map(seriesOf),
      // The test file claims that no rule fires. promtool then reports each rule that does.
      alert_rule_test: alerts.map((alertname) => ({
        alertname,
        eval_time: `${HOURS}h`,
        exp_alerts: [],
      })),
    }));
    const file = join(folder, 'worlds.yaml');
    await writeFile(file, stringify({ rule_files: [rules], tests }));
    const output = await promtool('test', 'rules', file).catch((error: Error) => error.message);
    return firingIn(output, Object.keys(worlds));
  } finally {
    await rm(folder, { recursive: true });
  }
}

function seriesOf({ name, labels, value }: Sample): object {
  const pairs = Object.entries(labels).map(([label, text]) => `${label}=${JSON.stringify(text)}`);
  return { series: `${name}{${pairs.join(',')}}`, values: `${value}x${HOURS * 60}` };
}

function firingIn(output: string, worlds: readonly string[]): Record<string, readonly string[]> {
  const firing: Record<string, string[]> = Object.fromEntries(worlds.map((name) => [name, []]));
  let world = '';
  let counted = 0;
  for (const [, kind, name = ''] of output.matchAll(/^\s*(name|alertname): ([^,\n]+)/gm)) {
    if (kind === 'name') world = name;
    else firing[world]?.push(name);
    counted += 1;
  }
  if (counted === 0 && !output.includes('SUCCESS')) throw new Error(output);
  return firing;
}
