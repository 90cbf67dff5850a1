import { describe } from 'vitest';
import { NO_PLPROXY, runsRouterTests } from './plproxy.ts';

/** Tests that need PL/Proxy. If this machine does not have it, they are skipped with the reason. */
export function withRouter(name: string, tests: () => void): void {
  const runs = runsRouterTests();
  describe.runIf(runs)(`${name}${runs ? '' : ` (left out: ${NO_PLPROXY})`}`, () => {
    tests();
  });
}
