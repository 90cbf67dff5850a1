import { cell, type Cell } from './cell.ts';

/** One cell per name, because each listens to the window for as long as the page is open. */
const cells = new Map<string, Cell<string>>();

/** A text that this browser remembers; empty at first. If storage is blocked, it lasts until the page closes. */
export function stored(name: string): Cell<string> {
  const known = cells.get(name);
  if (known) return known;
  const key = `leasehold_${name}`;
  const value = cell(ifAllowed(() => localStorage.getItem(key)) ?? '');
  value.watch(() => ifAllowed(() => localStorage.setItem(key, value.get())));
  addEventListener('storage', (event) => {
    if (event.key === key) value.set(event.newValue ?? '');
  });
  cells.set(name, value);
  return value;
}

function ifAllowed<T>(use: () => T): T | undefined {
  try {
    return use();
  } catch {
    return undefined;
  }
}
