import { useLayoutEffect } from 'preact/hooks';

import { useBoard } from '../hooks.ts';
import { Modal } from '../parts/modal.tsx';
import { PAGE_NAMES, pathTo } from '../router.ts';
import { menuFor } from './menu.ts';

const TEXT_INPUTS = 'input:not([type=checkbox],[type=radio]),textarea,select';

/** Shortcuts for every page. Single keys do nothing while the person types, or when they are turned off. */
export function useShortcuts(): void {
  const { go, session, keysOff, overlay } = useBoard();
  useLayoutEffect(() => {
    let afterG = false;
    const handle = ({ key, metaKey, ctrlKey, altKey, target }: KeyboardEvent): boolean => {
      if ((metaKey || ctrlKey) && key === 'k') {
        overlay.value = 'search';
        return true;
      }
      const typing = (target as Element).matches(TEXT_INPUTS);
      if (typing || metaKey || ctrlKey || altKey || keysOff.peek() !== '') return false;
      const entry = menuFor(session).find(({ letter }) => afterG && letter === key);
      afterG = key === 'g';
      if (entry !== undefined) go(pathTo(entry.page));
      else if (key === '?') overlay.value = 'shortcuts';
      else if (key === '/') overlay.value = 'search';
      else return false;
      return true;
    };
    const onKey = (event: KeyboardEvent): void => {
      if (document.querySelector('dialog[open]') !== null || !handle(event)) return;
      event.preventDefault();
      event.stopPropagation();
    };
    addEventListener('keydown', onKey, { capture: true });
    return () => removeEventListener('keydown', onKey, { capture: true });
  }, []);
}

export function ShortcutHelp() {
  const { session, keysOff, overlay } = useBoard();
  const on = keysOff.value === '';
  const close = (): void => void (overlay.value = undefined);
  const rows = [
    ['Search or jump to', '/', 'Ctrl K'],
    ['Move in a list', '↑', '↓', 'j', 'k'],
    ['Open a job', 'Enter'],
    ['Select a job', 'Space'],
    ['Read a chart', '←', '→'],
    ...menuFor(session).map(({ page, letter }) => [PAGE_NAMES[page], `g then ${letter}`]),
    ['Show this help', '?'],
  ];
  return (
    <Modal label="Shortcuts" light onClose={close}>
      <div class="dialog-body">
        <h2>Shortcuts</h2>
        <dl class="keys">
          {rows.map(([name, ...keys]) => (
            <div key={name}>
              <dt>{name}</dt>
              <dd>
                {keys.map((key) => (
                  <kbd key={key}>{key}</kbd>
                ))}
              </dd>
            </div>
          ))}
        </dl>
        <label class="option">
          <input
            type="checkbox"
            class="check"
            checked={on}
            onChange={() => (keysOff.value = on ? '1' : '')}
          />
          Use /, ? and g as shortcuts
        </label>
      </div>
      <div class="dialog-foot">
        <button type="button" class="button primary" autofocus onClick={close}>
          Close
        </button>
      </div>
    </Modal>
  );
}
