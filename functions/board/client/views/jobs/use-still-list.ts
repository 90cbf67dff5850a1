import { useEffect, useLayoutEffect, useMemo, useRef } from 'preact/hooks';

import type { Board } from '../../board-state.ts';
import { useBoard, useTicks } from '../../hooks.ts';
import type { Filters } from '../../router.ts';
import { createStillList, type StillList } from './still-list.ts';

const MAX_KEPT_LISTS = 5;
const CHECK_SECONDS = 5;
/** A cache of the latest lists, by the key in their entry of the browser's history. */
const kept = new Map<unknown, StillList>();

/** The list of this entry of the browser's history. Back returns to the same rows, selection and scroll position. */
export function useStillList(filter: Filters): StillList {
  const board = useBoard();
  const list = useMemo(() => kept.get(history.state) ?? keepNewList(board, filter), []);
  const top = useMemo(() => list.place.scrollY, [list]);
  useEffect(() => {
    // Wait one frame, because the app first scrolls each new page to the top.
    if (top > 0) requestAnimationFrame(() => scrollTo(0, top));
  }, [list]);
  useLayoutEffect(() => {
    const remember = (): void => {
      if (kept.get(history.state) === list) list.place.scrollY = scrollY;
    };
    addEventListener('scroll', remember, { passive: true });
    return () => removeEventListener('scroll', remember);
  }, [list]);
  const seconds = useRef(0);
  useTicks(() => {
    seconds.current += 1;
    if (seconds.current % CHECK_SECONDS === 0) list.check();
  });
  return list;
}

function keepNewList(board: Board, filter: Filters): StillList {
  const list = createStillList(board, filter);
  history.replaceState(board.newClaimId(), '');
  kept.set(history.state, list);
  for (const [key, old] of [...kept].slice(0, -MAX_KEPT_LISTS)) {
    old.close();
    kept.delete(key);
  }
  return list;
}
