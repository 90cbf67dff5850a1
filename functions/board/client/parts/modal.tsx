import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';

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
