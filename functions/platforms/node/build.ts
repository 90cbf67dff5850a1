/**
 * Blocks writes during a framework's build. A build runs the app's code to prerender pages, often against the production
 * database.
 */
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import type { Purpose } from '../../app/leasehold.ts';

/** Returns true if Next.js, TanStack Start or React Router is currently building the app. */
export function isBuild(): boolean {
  const { NEXT_PHASE, TSS_PRERENDERING, IS_RR_BUILD_REQUEST } = process.env;
  return (
    NEXT_PHASE === 'phase-production-build' || Boolean(TSS_PRERENDERING || IS_RR_BUILD_REQUEST)
  );
}

/** @throws {LeaseholdError} `config_invalid` if a build is running and the call isn't read-only */
export function rejectWriteInBuild(purpose: Purpose): void {
  const isRead = typeof purpose === 'string' ? purpose === 'read' : purpose.method === 'GET';
  if (isRead || !isBuild()) return;
  throw new LeaseholdError(
    'config_invalid',
    'A build cannot add, change or run jobs, because its code is not deployed yet. Move this call out of prerendered pages and the top level of modules. In Next.js, use a Server Action, or "await connection()" first.',
  );
}
