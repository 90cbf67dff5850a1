import { nowMs } from './browser-ports.ts';
import type { PageUse } from './live-stream.ts';

const SIGNS_OF_USE = [
  'pointermove',
  'pointerdown',
  'keydown',
  'wheel',
  'focus',
  'visibilitychange',
];

/** Notices when a person uses the page or returns to it. */
export function watchPageUse(): PageUse {
  let usedAt = nowMs();
  let wake: (() => void) | undefined;
  const onUse = (): void => {
    if (document.hidden) return;
    usedAt = nowMs();
    wake?.();
  };
  for (const name of SIGNS_OF_USE) addEventListener(name, onUse, { capture: true, passive: true });
  return {
    now: nowMs,
    lastUse: () => usedAt,
    nextUse: () =>
      new Promise((resolve) => {
        wake = resolve;
      }),
  };
}
