import { useRef } from 'hono/jsx/dom';

import { nowMs } from '../browser-ports.ts';
import { useChanges, useLoaded, useTicks, type Loaded, type Pages } from '../hooks.ts';
import type { BoardEvent } from '../wire.ts';

const RELOAD_GAP_MS = 5000;

/** Loads a path, and loads it again after events that matter. */
export function useLive<T>(path: string, matters: (event: BoardEvent) => boolean): Loaded<T> {
  const loaded = useLoaded<T>(path);
  useReloads(loaded, matters);
  return loaded;
}

/** Reloads at once, and then at most every five seconds. It waits while the tab is hidden or a request is running. */
export function useReloads(
  { reload, isBusy }: Pick<Pages, 'reload' | 'isBusy'>,
  matters: (event: BoardEvent) => boolean,
): void {
  const state = useRef({ stale: false, at: 0 }).current;
  const refresh = (): void => {
    if (!state.stale || document.hidden || isBusy() || nowMs() - state.at < RELOAD_GAP_MS) return;
    state.stale = false;
    state.at = nowMs();
    reload();
  };
  useChanges(({ events }) => {
    state.stale ||= events.some(matters);
    refresh();
  });
  useTicks(refresh);
}

/** Matches events of these types, in one queue or in all. */
export function eventsOf(
  types: readonly BoardEvent['type'][],
  queue?: string,
): (event: BoardEvent) => boolean {
  return (event) => types.includes(event.type) && (queue === undefined || event.queue === queue);
}
