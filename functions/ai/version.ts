import * as sdk from 'ai';

import { LeaseholdError } from '../../shared/lib/errors.ts';

/**
 * Throws unless the installed version of `ai` is supported. We don't restrict the peer dependency's range, because that would
 * block apps that never import `leasehold/ai`. The files in this folder import `ai` as a namespace, since a missing named import
 * would fail at load time, before this check runs.
 */
export function checkSdkVersion(): void {
  if (typeof sdk.toUIMessageChunk === 'function') return;
  throw new LeaseholdError(
    'config_invalid',
    'leasehold/ai needs version 7 of the package "ai". Install ai@7, or keep your version and call it inside ctx.step().',
  );
}
