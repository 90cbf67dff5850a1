/** Hooks with which views load their data and keep it up to date. */
import { signal } from '@preact/signals';
import { useLayoutEffect, useMemo, useRef } from 'preact/hooks';

import type { CallName } from '../../../shared/api/calls.ts';
import type { ApiInput, ApiResult } from '../../../shared/client/connection.ts';
import type { LogEvent } from '../../../shared/history/schemas.ts';
import { nowMs } from './browser-ports.ts';
import { call, clock, generation, onChange, type FreshChange } from './dashboard-state.ts';

/** Calls the listener with each change while the view is shown. It always calls the newest listener. */
export function useChanges(listener: (change: FreshChange) => void): void {
  const latest = useRef(listener);
  latest.current = listener;
  useLayoutEffect(() => onChange((change) => latest.current(change)), []);
}

/** Calls the listener once per second while the view is shown in a visible tab. */
export function useTicks(listener: () => void): void {
  const latest = useRef(listener);
  latest.current = listener;
  useLayoutEffect(() => clock.subscribe(() => !document.hidden && latest.current()), []);
}

export interface Loaded<T> {
  /** The last result for this input. It stays while a newer one loads. */
  readonly value: T | undefined;
  readonly error: unknown;
  readonly loading: boolean;
  /** Whether a request is running now. `loading` only changes with the next render. */
  readonly isBusy: () => boolean;
  readonly reload: () => void;
  /** Loads the next page, unless a request is running or everything is loaded. */
  readonly loadMore: () => void;
}

/** Makes a call, and makes it again when the stream starts anew. */
export function useLoaded<Name extends CallName>(
  name: Name,
  input: ApiInput<Name>,
): Loaded<ApiResult<Name>> {
  return useResource([name, input], { load: (signal) => call(name, input, { signal }) });
}

interface Source<T> {
  /** Loads the value. For a later page, it gets the cursor and the value so far, and returns the longer value. */
  readonly load: (signal: AbortSignal, cursor?: string, before?: T) => Promise<T>;
  /** The cursor of the next page, or null. */
  readonly next?: (value: T) => string | null;
  /** Applies a change from the stream. It must not matter if the value has that change already. */
  readonly update?: (value: T, change: FreshChange) => T;
}

/**
 * Loads a value or a list, and keeps it up to date. It starts again when `inputs` change, when the stream starts anew, and on
 * `reload`.
 *
 * An old response never replaces a newer state: a new request aborts the one before, and changes that arrive during a request
 * are applied to its response too.
 */
export function useResource<T>(inputs: readonly unknown[], source: Source<T>): Loaded<T> {
  const era = generation.value;
  const latest = useRef(source);
  latest.current = source;
  const resource = useMemo(() => createResource(latest), [JSON.stringify(inputs)]);
  useLayoutEffect(() => {
    if (era > 0) resource.actions.reload();
    return resource.abort;
  }, [resource, era]);
  useChanges(resource.apply);
  return { ...resource.state.value, ...resource.actions };
}

function createResource<T>(source: { readonly current: Source<T> }) {
  const state = signal<Pick<Loaded<T>, 'value' | 'error' | 'loading'>>({
    value: undefined,
    error: undefined,
    loading: true,
  });
  const set = (change: Partial<typeof state.value>): void =>
    void (state.value = { ...state.peek(), ...change });
  const update = (value: T, change: FreshChange): T =>
    source.current.update?.(value, change) ?? value;
  let running: { readonly request: AbortController; readonly changes: FreshChange[] } | undefined;
  const abort = (): void => {
    running?.request.abort();
    running = undefined;
  };
  const load = (cursor?: string, before?: T): void => {
    abort();
    const ours = { request: new AbortController(), changes: [] };
    running = ours;
    set({ loading: true });
    const end = (result: { value?: T; error: unknown }): void => {
      if (running !== ours) return;
      running = undefined;
      set({ ...result, loading: false });
    };
    source.current.load(ours.request.signal, cursor, before).then(
      (value) => end({ value: ours.changes.reduce<T>(update, value), error: undefined }),
      (error: unknown) => end({ error }),
    );
  };
  return {
    state,
    abort,
    apply(this: void, change: FreshChange): void {
      if (source.current.update === undefined) return;
      running?.changes.push(change);
      const { value } = state.peek();
      const updated = value === undefined ? value : update(value, change);
      if (updated !== value) set({ value: updated });
    },
    actions: {
      isBusy: () => running !== undefined,
      reload: () => load(),
      loadMore(): void {
        const { value } = state.peek();
        const cursor = value && source.current.next?.(value);
        if (cursor && !running) load(cursor, value);
      },
    },
  };
}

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
export function getEvents(
  types: readonly LogEvent['type'][],
  queue?: string,
): (event: LogEvent) => boolean {
  return (event) => types.includes(event.type) && (queue === undefined || event.queue === queue);
}
