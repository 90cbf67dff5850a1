import { startProgram, type Program } from '../../support/program.ts';
import { plainEnvironment } from './checkout.ts';

/** Runs `npm start` in a checkout. */
export function npmStart(
  path: string,
  args: readonly string[] = [],
  env: Readonly<Record<string, string>> = {},
): Program {
  return startProgram('npm', ['start', '--', ...args], {
    cwd: path,
    env: { ...plainEnvironment(), ...env },
  });
}
