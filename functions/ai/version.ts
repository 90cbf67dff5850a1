import * as sdk from 'ai';

import { LeaseholdError } from '../../shared/lib/errors.ts';

/**
 * Throws unless the installed version of `ai` is supported. We check at runtime, because a strict peer dependency range would
 * also block apps that never import `leasehold/ai`.
 * Files in this folder must load `ai` with `import * as`. If an old version lacked a named import, the app would crash before
 * reaching this check.
 */
export function checkSdkVersion(): void {
  if (typeof sdk.toUIMessageChunk === 'function') return;
  throw new LeaseholdError(
    'config_invalid',
    'leasehold/ai needs version 7 of the package "ai". Install ai@7, or keep your version and call it inside ctx.step().',
  );
}
