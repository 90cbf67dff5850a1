/** Building blocks for pages: headers, tables, tabs, dialogs and pinned filters. */
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';

import { stored } from '../browser-ports.ts';
import { isStale } from '../dashboard-state.ts';
import type { Filters, Query } from '../router.ts';
import { Icon } from './icon.tsx';
import { Button, Link } from './parts.tsx';

/** A page header. Pass the page's action buttons as children. The title receives focus when the page opens. */
export function Head(props: {
  readonly title: ComponentChildren;
  /** A breadcrumb link to the parent page. */
  readonly crumb?: { readonly name: string; readonly to: string };
  readonly children?: ComponentChildren;
}) {
  const { title, crumb, children } = props;
  return (
    <header class="head">
      {crumb && (
        <>
          <Link to={crumb.to} class="quiet">
            {crumb.name}
          </Link>
          <span class="quiet" aria-hidden="true">
            /
          </span>
        </>
      )}
      <h1 tabindex={-1}>{typeof title === 'string' ? <span class="clip">{title}</span> : title}</h1>
      <div class="actions">{children}</div>
    </header>
  );
}

/** The summary sentence at the top of a page. Wrap its main point in `<strong>`. */
export function Answer({ children }: { readonly children?: ComponentChildren }) {
  return (
    <p class="answer">
      {isStale.value && 'When we last heard: '}
      {children}
    </p>
  );
}

/** A table's column headings. The headings in `numbers` are right-aligned. */
export function Columns({ texts = [], numbers = [] }: { texts?: string[]; numbers?: string[] }) {
  return [...texts, ...numbers].map((name, at) => (
    <th key={name} scope="col" class={at < texts.length ? undefined : 'num'}>
      {name}
    </th>
  ));
}

/** A definition list of names and values. Entries with no value are omitted. */
export function Terms(props: {
  readonly class?: string;
  readonly of: Readonly<Record<string, ComponentChildren>>;
}) {
  const terms = Object.entries(props.of).filter(([, value]) => Boolean(value));
  return (
    <dl class={props.class}>
      {terms.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

// Props and components shared by the History page's tabs.

export interface TabProps {
  readonly query: Filters;
  /** Updates the filters in the URL. */
  readonly change: (next: Query) => void;
}

/** A modal dialog that stays open as long as it is mounted. When it closes, focus returns to the previous element. */
export function Modal(props: {
  readonly label: string;
  readonly describedBy?: string;
  readonly class?: string;
  /**
   * Whether clicking outside the dialog closes it. Don't set this on a dialog with a form, because users could lose their input.
   */
  readonly light?: boolean;
  readonly onClose: () => void;
  readonly children?: ComponentChildren;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const before = document.activeElement;
    const element = dialog.current;
    // Open the dialog as soon as it is in the DOM. Waiting for the next frame would lose the user's first keystrokes.
    queueMicrotask(() => element?.showModal());
    element?.addEventListener('click', ({ target }) => {
      if (props.light === true && target === element) props.onClose();
    });
    return () => {
      element?.close(); // Close first, because an open dialog traps focus.
      if (before instanceof HTMLElement) returnFocus(before);
    };
  }, []);
  return (
    <dialog
      ref={dialog}
      class={props.class}
      aria-label={props.label}
      aria-describedby={props.describedBy}
      onCancel={(event: Event) => {
        event.preventDefault();
        props.onClose();
      }}
    >
      {props.children}
    </dialog>
  );
}

/**
 * Gives the focus back to the button that opened a dialog. The dialog's action may remove that button,
 * at once or after a reload. The page's title then takes the focus, so that the keyboard isn't lost.
 */
function returnFocus(opener: HTMLElement): void {
  opener.focus();
  const check = (): void => {
    if (document.activeElement === opener && opener !== document.body) return;
    observer.disconnect();
    if (!opener.isConnected && document.activeElement === document.body)
      document.querySelector('h1')?.focus({ preventScroll: true });
  };
  const observer = new MutationObserver(check);
  observer.observe(document.body, { childList: true, subtree: true });
}

/** A button that announces new rows, such as "12 new jobs". It is always rendered, so that the rows below it never shift. */
export function Fresh(props: {
  readonly news: string | false | undefined;
  readonly calm: string;
  readonly show: () => void;
}) {
  return (
    <button type="button" class={props.news ? 'fresh' : 'fresh calm'} onClick={props.show}>
      {props.news || (isStale.value ? 'Refresh' : `${props.calm} · Refresh`)}
    </button>
  );
}

/** A filter that the user has pinned to the sidebar. */
interface Pin {
  readonly name: string;
  readonly to: string;
}

/** Adding a pin beyond this limit removes the oldest pin. */
const MAX_PINS = 12;

/** Returns the pinned filters and a function that pins or unpins a filter. */
export function usePins(): readonly [readonly Pin[], (pin: Pin) => void] {
  const pins = stored('pins');
  const all = new URLSearchParams(pins.value);
  const toggle = ({ name, to }: Pin): void => {
    if (all.has(to)) all.delete(to);
    else all.set(to, name);
    pins.value = new URLSearchParams([...all].slice(-MAX_PINS)).toString();
  };
  return [[...all].map(([to, name]) => ({ to, name })), toggle];
}

export function PinButton(pin: Pin) {
  const [pins, toggle] = usePins();
  return (
    <Button class="plain" onClick={() => toggle(pin)}>
      <Icon name="pin" />
      {pins.some(({ to }) => to === pin.to) ? 'Unpin' : 'Pin'}
    </Button>
  );
}
