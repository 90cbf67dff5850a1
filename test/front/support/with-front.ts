import { describe } from 'vitest';
import { NO_PLPROXY, runsFrontTests } from './plproxy.ts';

/** Tests that need PL/Proxy. If this machine does not have it, they are skipped with the reason. */
export function withFront(name: string, tests: () => void): void {
  const runs = runsFrontTests();
  describe.runIf(runs)(`${name}${runs ? '' : ` (left out: ${NO_PLPROXY})`}`, () => {
    tests();
  });
}
