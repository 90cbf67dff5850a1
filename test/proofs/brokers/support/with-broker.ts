import { describe } from 'vitest';

import { natsServerBinary, NO_NATS_SERVER } from '../../../../infra/dev/nats-server.ts';

/** Tests with a real broker. If this machine has none, they are skipped with the reason. */
export function withBroker(name: string, tests: () => void): void {
  const found = natsServerBinary() !== undefined;
  describe.runIf(found)(`${name}${found ? '' : ` (left out: ${NO_NATS_SERVER})`}`, () => {
    tests();
  });
}
