/** What pages are built from: heads, tables, tabs, dialogs and pins. */
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import { stored } from '../browser-ports.ts';
import type { Filters, Query } from '../router.ts';
import { Icon } from './icon.tsx';
import { Button, Link } from './parts.tsx';

/** The top of a page. The children are its actions. The title gets the focus when the page opens. */
export function Head(props: {
  readonly title: ComponentChildren;
  /** The page above this one. */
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

/** The sentence that opens a page. Put its main point in `<strong>`. */
export function Answer({ children }: { readonly children?: ComponentChildren }) {
  return <p class="answer">{children}</p>;
}

/** Column headings of a table. Those of `numbers` are aligned to the right. */
export function Columns({ texts = [], numbers = [] }: { texts?: string[]; numbers?: string[] }) {
  return [...texts, ...numbers].map((name, at) => (
    <th key={name} scope="col" class={at < texts.length ? undefined : 'num'}>
      {name}
    </th>
  ));
}

/** A list of names and values. Names without a value are left out. */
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

// What the tabs of the history share.

export interface TabProps {
  readonly query: Filters;
  /** Changes filters in the address. */
  readonly change: (next: Query) => void;
}

export function ActorFilter({ query, change }: TabProps) {
  const { actor = '' } = query;
  const [text, setText] = useState(actor);
  useLayoutEffect(() => setText(actor), [actor]);
  const submit = (event: Event): void => {
    event.preventDefault();
    change({ actor: text.trim() });
  };
  return (
    <form onSubmit={submit}>
      <input
        class="input"
        type="search"
        aria-label="Name"
        placeholder="Name, such as sam@acme.test"
        spellcheck={false}
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
      />
      <button type="submit" class="button">
        Filter
      </button>
    </form>
  );
}

/** A dialog that is open while it is rendered. Afterwards the focus returns to where it was. */
export function Modal(props: {
  readonly label: string;
  readonly describedBy?: string;
  readonly class?: string;
  /** A click outside closes it. Not for forms, which would lose their input. */
  readonly light?: boolean;
  readonly onClose: () => void;
  readonly children?: ComponentChildren;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const before = document.activeElement;
    const element = dialog.current;
    // Open it as soon as it is in the page. A frame later, the first typed keys would be lost.
    queueMicrotask(() => element?.showModal());
    element?.addEventListener('click', ({ target }) => {
      if (props.light === true && target === element) props.onClose();
    });
    return () => {
      element?.close(); // an open dialog keeps the focus, so close it first
      if (before instanceof HTMLElement && before.isConnected) before.focus();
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

/** Announces new rows, such as "12 new jobs". It is always there, so that the rows below it never move. */
export function Fresh(props: {
  readonly news: string | false | undefined;
  readonly calm: string;
  readonly show: () => void;
}) {
  return (
    <button type="button" class={props.news ? 'fresh' : 'fresh calm'} onClick={props.show}>
      {props.news || `${props.calm} · Refresh`}
    </button>
  );
}

/** A filter that a person keeps in the side bar. */
interface Pin {
  readonly name: string;
  readonly to: string;
}

/** One more pin replaces the oldest. */
const MAX_PINS = 12;

/** Returns the pins, and a function that adds or removes one. */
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
