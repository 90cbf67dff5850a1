/**
 * Applies the options `renamedFrom` and `inserted`, with which a handler says what a deploy has
 * changed. `branch-guard.ts` stops a job whose handler has changed without saying so.
 *
 * A renamed call has two names. A job that has stored the old name keeps using that row, so the
 * undos, children and signals that refer to the row stay valid. Other jobs use the new name. The
 * name that a job doesn't use is the call's "alias".
 */
import type { ChangeOptions } from '../jobs/change-options.ts';
import type { LoadedStep } from '../leases/store.ts';

/** What the handler has said about its calls so far in this attempt. All names are full names. */
export class Changes {
  readonly #loaded: ReadonlyMap<string, LoadedStep>;
  readonly #inserted = new Set<string>();
  /** Maps the stored name of each renamed call to its alias. */
  readonly #aliases = new Map<string, string>();
  /** Maps the new name of each renamed call to its stored name. */
  readonly #stored = new Map<string, string>();

  constructor(loaded: ReadonlyMap<string, LoadedStep>) {
    this.#loaded = loaded;
  }

  /** Returns the name under which this job stores the call. */
  rename(name: string, old: string): string {
    // A rollback can leave rows with both names. A result then counts more than a failed try.
    const isOld = this.#getProgress(old) > this.#getProgress(name);
    const [stored, alias] = isOld ? [old, name] : [name, old];
    this.#aliases.set(stored, alias);
    this.#stored.set(name, stored);
    return stored;
  }

  /** Returns the stored name of a call that the handler has already made. */
  getStoredName(name: string): string {
    return this.#stored.get(name) ?? name;
  }

  getAlias(stored: string): string | undefined {
    return this.#aliases.get(stored);
  }

  insert(stored: string): void {
    this.#inserted.add(stored);
  }

  /** Whether the call is inserted, or belongs to one that is, as a step does to its loop. */
  isInserted(stored: string): boolean {
    if (this.#inserted.size === 0) return false;
    for (let end = stored.length; end > 0; end = stored.lastIndexOf('/', end - 1))
      if (this.#inserted.has(stored.slice(0, end))) return true;
    return false;
  }

  /** Discards the state for a loop iteration that has ended. */
  forget(prefix: string): void {
    for (const names of [this.#inserted, this.#aliases, this.#stored])
      for (const name of names.keys()) if (name.startsWith(prefix)) names.delete(name);
  }

  /** Returns 2 if a call has a result, 1 if it has only begun, and 0 if nothing of it is stored. */
  #getProgress(name: string): number {
    const step = this.#loaded.get(name);
    if (step) return step.position === null ? 1 : 2;
    // A loop has no row of its own during its first iteration, nor has a race that is settling.
    for (const other of this.#loaded.keys()) if (other.startsWith(`${name}/`)) return 1;
    return 0;
  }
}

export function findChangeProblem({ renamedFrom, inserted }: ChangeOptions): string | undefined {
  if (renamedFrom !== undefined && (typeof renamedFrom !== 'string' || renamedFrom === ''))
    return '"renamedFrom" must be the name that the step had before.';
  if (inserted !== undefined && typeof inserted !== 'boolean')
    return '"inserted" must be true or false.';
  return undefined;
}
