import { useEffect, useRef } from 'hono/jsx/dom';

import { wait } from '../browser-ports.ts';
import { useChanges, useLoaded, type Loaded } from '../hooks.ts';
import type { BoardEvent } from '../wire.ts';

const RELOAD_GAP_MS = 5000;

/** Loads a path, and loads it again after events that matter: at once, and then at most every five seconds. */
export function useLive<T>(path: string, matters: (event: BoardEvent) => boolean): Loaded<T> {
  const loaded = useLoaded<T>(path);
  const state = useRef({ stale: false, waiting: false }).current;
  const refresh = async (): Promise<void> => {
    state.waiting = true;
    while (state.stale) {
      state.stale = false;
      loaded.reload();
      await wait(RELOAD_GAP_MS);
    }
    state.waiting = false;
  };
  useChanges(({ events }) => {
    state.stale ||= events.some(matters);
    if (!state.waiting) void refresh();
  });
  useEffect(
    () => () => {
      state.stale = false;
    },
    [],
  );
  return loaded;
}

/** Matches events of these types, in one queue or in all. */
export function eventsOf(
  types: readonly BoardEvent['type'][],
  queue?: string,
): (event: BoardEvent) => boolean {
  return (event) => types.includes(event.type) && (queue === undefined || event.queue === queue);
}
