import type { Locator, Page } from 'playwright-core';

/** A person at the dashboard, who uses either the mouse or only the keyboard. */
export interface Operator {
  /** Follows a link, presses a button or chooses an option. */
  use(target: Locator): Promise<void>;
  /** Replaces the text of a field. Reaching the field counts, unless it has the focus. Typing does not. */
  type(field: Locator, text: string): Promise<void>;
  /** Clicks, or presses of keys, so far. */
  count(): number;
}

const MAX_TABS = 120;

export function withMouse(page: Page): Operator {
  let clicks = 0;
  const use = async (target: Locator): Promise<void> => {
    // The first part of a date is at the left edge of its field.
    const isDate = (await target.getAttribute('type')) === 'datetime-local';
    await target.click(isDate ? { position: { x: 16, y: 16 } } : {});
    clicks += 1;
  };
  return {
    use,
    type: async (field, text) => {
      if (!(await hasFocus(field))) await use(field);
      await replaceText(page, text);
    },
    count: () => clicks,
  };
}

export function withKeyboard(page: Page): Operator {
  let keys = 0;
  const press = async (key: string): Promise<void> => {
    await page.keyboard.press(key);
    keys += 1;
  };
  const reach = async (target: Locator): Promise<void> => {
    const key = (await target.getAttribute('role')) === 'option' ? 'ArrowDown' : 'Tab';
    for (let tabs = 0; !(await hasFocus(target)); tabs += 1) {
      if (tabs === MAX_TABS) throw new Error(`The keyboard does not reach ${target.toString()}`);
      await press(key);
    }
  };
  return {
    use: async (target) => {
      await reach(target);
      await press((await target.getAttribute('type')) === 'radio' ? 'Space' : 'Enter');
    },
    type: async (field, text) => {
      await reach(field);
      await replaceText(page, text);
    },
    count: () => keys,
  };
}

function hasFocus(target: Locator): Promise<boolean> {
  return target.evaluate((element) => element.matches(':focus, [role=option][aria-selected=true]'));
}

/** A tab in the text moves on to the next field. */
async function replaceText({ keyboard }: Page, text: string): Promise<void> {
  for (const [at, part] of text.split('\t').entries()) {
    if (at > 0) await keyboard.press('Tab');
    await keyboard.press('ControlOrMeta+a');
    await keyboard.type(part);
  }
}
