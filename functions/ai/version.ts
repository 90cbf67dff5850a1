import * as sdk from 'ai';

import { LeaseholdError } from '../../shared/lib/errors.ts';

/**
 * Any version of `ai` may be installed, because a peer range would block apps that never import this part. The files here
 * import it as a namespace: with a missing name, they would fail to load before this check.
 */
export function checkSdkVersion(): void {
  if (typeof sdk.toUIMessageChunk === 'function') return;
  throw new LeaseholdError(
    'config_invalid',
    'leasehold/ai needs version 7 of the package "ai". Install ai@7, or keep your version and call it inside ctx.step().',
  );
}
