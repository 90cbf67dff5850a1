/** Hooks that views use to load their data and keep it up to date. */
import { signal } from '@preact/signals';
import { createContext } from 'preact';
import { useContext, useLayoutEffect, useMemo, useRef } from 'preact/hooks';

import type { CallName } from '../../../shared/api/calls.ts';
import type { ApiInput, ApiResult } from '../../../shared/client/connection.ts';
import type { LogEvent } from '../../../shared/history/schemas.ts';
import { nowMs } from './browser-ports.ts';
import {
  call,
  clock,
  generation,
  onChange,
  snapshot,
  type FreshChange,
} from './dashboard-state.ts';

/** Calls the listener for each change while the view is mounted. Always uses the listener from the latest render. */
export function useChanges(listener: (change: FreshChange) => void): void {
  const latest = useRef(listener);
  latest.current = listener;
  useLayoutEffect(() => onChange((change) => latest.current(change)), []);
}

/** Calls the listener once per second while the view is mounted and the tab is visible. */
export function useTicks(listener: () => void): void {
  const latest = useRef(listener);
  latest.current = listener;
  useLayoutEffect(() => clock.subscribe(() => !document.hidden && latest.current()), []);
}

export interface Loaded<T> {
  /** The latest result for the current input. It remains available during a reload. */
  readonly value: T | undefined;
  readonly error: unknown;
  readonly loading: boolean;
  /** Whether a request is in flight right now. Unlike `loading`, this doesn't lag until the next render. */
  readonly isBusy: () => boolean;
  readonly reload: () => void;
  /** Loads the next page. This is a no-op if a request is in flight or there are no more pages. */
  readonly loadMore: () => void;
}

/** Loads data with an API call, and reloads it whenever the event stream is reset. */
export function useLoaded<Name extends CallName>(
  name: Name,
  input: ApiInput<Name>,
): Loaded<ApiResult<Name>> {
  return useResource([name, input], { load: (signal) => call(name, input, { signal }) });
}

interface Source<T> {
  /**
   * Loads the value. For pages after the first, it receives the cursor and the value loaded so far, and returns that value with
   * the new page added.
   */
  readonly load: (signal: AbortSignal, cursor?: string, before?: T) => Promise<T>;
  /** Returns the cursor for the next page, or null if there are no more pages. */
  readonly next?: (value: T) => string | null;
  /** Applies a change from the stream. Must be idempotent, because the value may already include the change. */
  readonly update?: (value: T, change: FreshChange) => T;
}

/**
 * Loads a value or a list and keeps it up to date. It starts over when `inputs` change, when the event stream is reset, or when
 * `reload` is called.
 *
 * A stale response never overwrites newer state. Each request aborts the previous request, and changes that arrive while a
 * request is in flight are replayed on top of its response.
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

/** Whether events reload the views inside. Each viewer pays for its own reloads, so a page that a team keeps open turns them off. */
export const FollowsEvents = createContext(true);

/** The events that make a view stale. `any_change` is for data that has no events, such as the outbox. */
type Matters = ((event: LogEvent) => boolean) | 'any_change';

/** Loads data with an API call, and reloads it after each change that `matters`. */
export function useLive<Name extends CallName>(
  name: Name,
  input: ApiInput<Name>,
  matters: Matters,
): Loaded<ApiResult<Name>> {
  const loaded = useLoaded(name, input);
  useReloads(loaded, matters);
  return loaded;
}

/**
 * Reloads after matching events: immediately the first time, and then at most every five seconds. A reload is deferred while the
 * tab is hidden or a request is in flight.
 */
export function useReloads(
  { reload, isBusy }: Pick<Loaded<unknown>, 'reload' | 'isBusy'>,
  matters: Matters,
): void {
  const state = useRef({ stale: false, at: 0, overview: snapshot.peek() }).current;
  const follows = useContext(FollowsEvents);
  const refresh = (): void => {
    state.stale ||= matters === 'any_change' && state.overview !== snapshot.peek();
    state.overview = snapshot.peek();
    if (!state.stale || document.hidden || isBusy() || nowMs() - state.at < RELOAD_GAP_MS) return;
    state.stale = false;
    state.at = nowMs();
    reload();
  };
  useChanges(({ events }) => {
    state.stale ||= follows && matters !== 'any_change' && events.some(matters);
    refresh();
  });
  useTicks(refresh);
}

/** Returns a predicate that matches events of the given types, optionally only in one queue. */
export function getEvents(
  types: readonly LogEvent['type'][],
  queue?: string,
): (event: LogEvent) => boolean {
  return (event) => types.includes(event.type) && (queue === undefined || event.queue === queue);
}
