/** Hooks with which views read the board's state and load their data. */
import { createContext } from 'preact';
import { useCallback, useContext, useLayoutEffect, useRef, useState } from 'preact/hooks';

import type { CallName } from '../../../shared/api/calls.ts';
import type { ApiInput, ApiResult } from '../../../shared/client/connection.ts';
import type { Board, FreshChange } from './board-state.ts';
import { EMPTY_LIST, withChanges, withPage, type JobList, type ListKind } from './job-list.ts';

export const BoardContext = createContext<Board | undefined>(undefined);

export function useBoard(): Board {
  const board = useContext(BoardContext);
  if (board === undefined) throw new Error('This view is not inside a BoardContext.');
  return board;
}

/** Calls the listener with each change while the view is shown. It always calls the newest listener. */
export function useChanges(listener: (change: FreshChange) => void): void {
  const { onChange } = useBoard();
  const latest = useRef(listener);
  latest.current = listener;
  useLayoutEffect(() => onChange((change) => latest.current(change)), [onChange]);
}

/** Calls the listener once per second while the view is shown in a visible tab. */
export function useTicks(listener: () => void): void {
  const { clock } = useBoard();
  const latest = useRef(listener);
  latest.current = listener;
  useLayoutEffect(
    () =>
      clock.subscribe(() => {
        if (!document.hidden) latest.current();
      }),
    [clock],
  );
}

export interface Loaded<T> {
  /** The last answer for this input. */
  readonly value: T | undefined;
  readonly error: unknown;
  readonly reload: () => void;
}

/** Makes a call, and makes it again when the stream starts anew. The old value stays visible until the new one arrives. */
export function useLoaded<Name extends CallName>(
  name: Name,
  input: ApiInput<Name>,
): Loaded<ApiResult<Name>> & Pick<Pages, 'isBusy'> {
  const { call, generation } = useBoard();
  const key = JSON.stringify([name, input]);
  const era = generation.value;
  const [turn, setTurn] = useState(0);
  const [state, setState] = useState<{
    readonly key: string;
    readonly value?: ApiResult<Name> | undefined;
    readonly error?: unknown;
  }>({ key });
  const running = useRef<AbortController | undefined>(undefined);
  useLayoutEffect(() => {
    if (era === 0) return undefined;
    const gone = new AbortController();
    running.current = gone;
    call(name, input, { signal: gone.signal })
      .finally(() => {
        if (running.current === gone) running.current = undefined;
      })
      .then(
        (value) => setState({ key, value }),
        (error: unknown) => {
          if (!gone.signal.aborted) {
            setState((was) => ({ key, value: was.key === key ? was.value : undefined, error }));
          }
        },
      );
    return () => gone.abort();
  }, [key, era, turn]);
  const isOurs = state.key === key;
  return {
    value: isOurs ? state.value : undefined,
    error: isOurs ? state.error : undefined,
    isBusy: () => running.current !== undefined,
    reload: useCallback(() => setTurn((last) => last + 1), []),
  };
}

export interface Pages {
  readonly loading: boolean;
  /** Whether a request is running now. `loading` only changes with the next render. */
  readonly isBusy: () => boolean;
  readonly error: unknown;
  /** Loads the next page, unless a request is running or everything is loaded. */
  readonly loadMore: () => void;
  readonly reload: () => void;
}

/**
 * Loads a list page by page, with one request at a time. It starts again when one of the `inputs` changes, when the stream
 * starts anew, and on `reload`.
 *
 * @param next cursor of the next page; null when everything is loaded
 * @param read requests the page at a cursor, or the first one; returns a function that shows it
 */
export function usePages(
  inputs: readonly unknown[],
  next: string | null,
  read: (cursor: string | null, signal: AbortSignal) => Promise<() => void>,
): Pages {
  const era = useBoard().generation.value;
  const [turn, setTurn] = useState(0);
  const [error, setError] = useState<unknown>(undefined);
  const [loading, setLoading] = useState(true);
  const latest = useRef({ next, request: undefined as AbortController | undefined });
  latest.current.next = next;

  const load = useCallback((cursor: string | null) => {
    const refs = latest.current;
    refs.request?.abort();
    const request = new AbortController();
    refs.request = request;
    setLoading(true);
    const end = (failure: unknown, show?: () => void): void => {
      if (request.signal.aborted) return;
      refs.request = undefined;
      show?.();
      setError(failure);
      setLoading(false);
    };
    read(cursor, request.signal).then((show) => end(undefined, show), end);
  }, inputs);
  useLayoutEffect(() => {
    if (era === 0) return undefined;
    load(null);
    return () => latest.current.request?.abort();
  }, [load, era, turn]);
  const loadMore = useCallback(() => {
    const refs = latest.current;
    if (refs.request === undefined && refs.next !== null) load(refs.next);
  }, [load]);
  const reload = useCallback(() => setTurn((last) => last + 1), []);
  const isBusy = useCallback(() => latest.current.request !== undefined, []);
  return { loading, isBusy, error, loadMore, reload };
}

export interface LiveList extends Pages {
  readonly list: JobList;
}

/** The jobs that need a person, page by page. The stream keeps them up to date. */
export function useEscalations(queue: string | undefined, kind: ListKind): LiveList {
  const { call, memory } = useBoard();
  const [list, setList] = useState<JobList>(EMPTY_LIST);
  const pages = usePages([queue], list.next, async (cursor, signal) => {
    const mark = memory.mark();
    const page = await call(
      'listEscalations',
      { queue, limit: 50, cursor: cursor ?? undefined },
      { signal },
    );
    const read = { rows: page.jobs, next: page.next_cursor };
    return () =>
      setList((was) => {
        const whole = withPage(kind, cursor === null ? EMPTY_LIST : was, read);
        return withChanges(kind, whole, memory.changedSince(mark));
      });
  });
  useChanges(({ jobs }) => setList((was) => withChanges(kind, was, jobs)));
  return { list, ...pages };
}
