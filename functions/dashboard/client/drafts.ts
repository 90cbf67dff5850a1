/**
 * Keeps what a person has typed or holds, until she sends it or discards it. Drafts are stored in
 * `localStorage`, so they survive Back, a reload, a closed tab and an expired session, and all her
 * tabs show the same one. They are deleted when she signs out, or someone else signs in.
 */
import { signal } from '@preact/signals';

import { browserStorage, nowMs } from './browser-ports.ts';

/** A draft that nobody has touched for this long is deleted. */
const KEEP_MS = 7 * 86_400_000;

export interface Draft<T> {
  /** A component that reads this renders again when it changes, also in another tab. */
  readonly value: T | undefined;
  peek(): T | undefined;
  /** `undefined` discards the draft. */
  set(value: T | undefined): void;
}

/** The start of the names under which we store drafts, or undefined while nobody is signed in. */
let prefix: string | undefined;
const drafts = new Map<string, Draft<unknown>>();

/** Returns the signed-in user's draft with this name. Its value must be JSON. */
export function getDraft<T>(...name: readonly unknown[]): Draft<T> {
  const key = `${prefix}${JSON.stringify(name)}`;
  if (!drafts.has(key)) drafts.set(key, createDraft(key));
  return drafts.get(key) as Draft<T>;
}

/** Returns the names of the user's drafts of these kinds. The kind is the first part of a name. */
export function listDrafts(...kinds: readonly string[]): string[] {
  return kinds
    .flatMap((kind) => browserStorage.list(`${prefix}[${JSON.stringify(kind)}`))
    .map((key) => key.slice(prefix?.length));
}

function createDraft(key: string): Draft<unknown> {
  const current = signal(read(key)?.value);
  const load = (): void => void (current.value = read(key)?.value);
  browserStorage.watch(key, load);
  // A page in the browser's back-forward cache hears nothing from other tabs.
  addEventListener('pageshow', ({ persisted }) => persisted && load());
  return {
    get value() {
      return current.value;
    },
    peek: () => current.peek(),
    set(value) {
      current.value = value;
      // A response that arrives after the user has left must not store her data again.
      if (prefix === undefined) return;
      browserStorage.write(key, value === undefined ? '' : JSON.stringify({ at: nowMs(), value }));
    },
  };
}

function read(key: string): { readonly at: number; readonly value: unknown } | undefined {
  try {
    return JSON.parse(browserStorage.read(key)) as ReturnType<typeof read>;
  } catch {
    return undefined;
  }
}

const getPrefix = (api: string, actor?: string): string =>
  `draft ${JSON.stringify(api)} ${actor === undefined ? '' : `${JSON.stringify(actor)} `}`;

/** Makes `getDraft` return this user's drafts, and deletes everyone else's. */
export function openDrafts(api: string, actor: string): void {
  prefix = getPrefix(api, actor);
  deleteOtherDrafts(api, actor);
}

/** Stops this tab from storing drafts, and deletes all but those of `actor`, who is signed in now. */
export function closeDrafts(api: string, actor: string): void {
  prefix = undefined;
  deleteOtherDrafts(api, actor);
}

/**
 * Deletes everyone's stored drafts. This tab goes on storing new ones.
 *
 * @param keptKinds the kinds of the user's own drafts that stay
 */
export function deleteDrafts(api: string, ...keptKinds: readonly string[]): void {
  const kept = listDrafts(...keptKinds).map((name) => `${prefix}${name}`);
  for (const key of browserStorage.list(getPrefix(api)))
    if (!kept.includes(key)) browserStorage.write(key, '');
}

function deleteOtherDrafts(api: string, actor: string): void {
  for (const key of browserStorage.list(getPrefix(api)))
    if (!key.startsWith(getPrefix(api, actor)) || nowMs() - (read(key)?.at ?? 0) > KEEP_MS)
      browserStorage.write(key, '');
}
