import { useRef } from 'preact/hooks';

import type { CallName } from '../../../../shared/api/calls.ts';
import type { ApiInput, ApiResult } from '../../../../shared/client/connection.ts';
import type { LogEvent } from '../../../../shared/history/api.ts';
import { nowMs } from '../browser-ports.ts';
import { useChanges, useLoaded, useTicks, type Loaded } from '../hooks.ts';

const RELOAD_GAP_MS = 5000;

/** Makes a call, and makes it again after events that matter. */
export function useLive<Name extends CallName>(
  name: Name,
  input: ApiInput<Name>,
  matters: (event: LogEvent) => boolean,
): Loaded<ApiResult<Name>> {
  const loaded = useLoaded(name, input);
  useReloads(loaded, matters);
  return loaded;
}

/** Reloads at once, and then at most every five seconds. It waits while the tab is hidden or a request is running. */
export function useReloads(
  { reload, isBusy }: Pick<Loaded<unknown>, 'reload' | 'isBusy'>,
  matters: (event: LogEvent) => boolean,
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
  types: readonly LogEvent['type'][],
  queue?: string,
): (event: LogEvent) => boolean {
  return (event) => types.includes(event.type) && (queue === undefined || event.queue === queue);
}
