import { cell, type Cell } from './cell.ts';

/** A text that this browser remembers; empty at first. If storage is blocked, it lasts until the page closes. */
export function stored(name: string): Cell<string> {
  const key = `leasehold_${name}`;
  const value = cell(ifAllowed(() => localStorage.getItem(key)) ?? '');
  value.watch(() => ifAllowed(() => localStorage.setItem(key, value.get())));
  addEventListener('storage', (event) => {
    if (event.key === key) value.set(event.newValue ?? '');
  });
  return value;
}

function ifAllowed<T>(use: () => T): T | undefined {
  try {
    return use();
  } catch {
    return undefined;
  }
}
