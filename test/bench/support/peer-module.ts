export const PEERS = [
  'graphile-worker',
  'pg-boss',
  '@dbos-inc/dbos-sdk',
  'bullmq',
  'openworkflow',
] as const;

/**
 * Imports a peer, or the installed package. The peers are not installed with the project, but from `test/bench/package.json`. So the compiler
 * must not resolve the import, and each adapter declares the part of the interface that it uses.
 *
 * @throws if the packages are not installed; the runner installs them
 */
export async function importPeer<T>(
  name: (typeof PEERS)[number] | 'openworkflow/postgres' | 'leasehold' | 'leasehold/node',
): Promise<T> {
  return (await import(name)) as unknown as T;
}
