import { DRIVERS } from './drivers.ts';

interface Group {
  readonly tags?: 'slow' | 'release';
}

/** Each database library, with the options of its tests. `pg` is in the quick group. */
export function listLibraries(others: Group): [name: string, group: Group][] {
  return Object.keys(DRIVERS).map((name) => [name, name === 'pg' ? {} : others]);
}
