/** Small components shared by all views. */
import type { ComponentChildren } from 'preact';

import { clock, go, isStale, may, mount, notify } from '../dashboard-state.ts';
import type { Loaded } from '../hooks.ts';
import { describe, isOutage } from '../problem.ts';
import { toHref } from '../session.ts';
import { clockTime, relative, sentence } from './format.ts';
import { Icon } from './icon.tsx';

/** A link within the dashboard. A normal click navigates without a page load, and opening it in a new tab works as usual. */
export function Link(props: {
  /** A path within the dashboard. See `router.ts`. */
  readonly to: string;
  readonly class?: string;
  readonly children?: ComponentChildren;
  readonly current?: boolean;
  readonly label?: string;
  readonly tabindex?: number | undefined;
  /** Called before a click opens the link in this tab. */
  readonly onLeave?: () => void;
}) {
  return (
    <a
      href={toHref(mount, props.to)}
      class={props.class}
      aria-current={props.current === true ? 'page' : undefined}
      aria-label={props.label}
      tabindex={props.tabindex}
      onClick={(event: MouseEvent) => {
        if (event.metaKey || event.ctrlKey || event.shiftKey || event.button !== 0) return;
        event.preventDefault();
        props.onLeave?.();
        go(props.to);
      }}
    >
      {props.children}
    </a>
  );
}

/** A button that performs an action or opens a dialog. A double click only calls `onClick` once. */
export function Button(props: {
  /** Extra CSS classes, such as `primary` or `little`. */
  readonly class?: string;
  readonly label?: string;
  readonly onClick: () => void;
  readonly children?: ComponentChildren;
}) {
  return (
    <button
      type="button"
      class={`button ${props.class ?? ''}`}
      aria-label={props.label}
      onClick={({ detail }: MouseEvent) => {
        if (detail < 2) props.onClick();
      }}
    >
      {props.children}
    </button>
  );
}

/** Shows a relative time, such as "5 min ago" or "in 5 min", and updates it every second. */
export function Ago({ at }: { readonly at: string }) {
  const now = clock.value;
  return (
    <time datetime={at} title={clockTime(at, now)}>
      {relative(at, now)}
    </time>
  );
}

/** Shows a time of day, with the exact timestamp and the relative time in a tooltip. */
export function Moment({ at }: { readonly at: string }) {
  const now = clock.peek();
  return (
    <time datetime={at} title={`${at}, ${relative(at, now)}`}>
      {clockTime(at, now)}
    </time>
  );
}

export function errorText(error: unknown): string {
  if (typeof error === 'string') return error;
  if (typeof error !== 'object' || error === null) return '';
  const { code, message } = error as { readonly code?: unknown; readonly message?: unknown };
  const ownCode = code === 'handler_error' || code === 'unknown' ? '' : code;
  return [ownCode, message].filter((part) => typeof part === 'string' && part !== '').join(': ');
}

/** Whether the job was escalated because a handler or worker explicitly asked for a person. */
export function isQuestion(reason: string): boolean {
  return reason === 'question' || reason === 'asked_for_human';
}

/** Returns the text that explains why a job is dead or escalated: either the worker's question or the error. */
export function endedWhy(ended: { readonly reason: string; readonly error: unknown }): string {
  const { reason, error } = ended;
  if (!isQuestion(reason)) return errorText(error) || sentence(reason);
  const { message } = (error ?? {}) as { readonly message?: unknown };
  return typeof message === 'string' ? message : errorText(error);
}

export function Empty(props: { readonly title: string; readonly children?: ComponentChildren }) {
  const { title, children } = props;
  return (
    <div class="empty">
      <b>{title}</b>
      <p>{children}</p>
    </div>
  );
}

/** Shows an API call's error with a retry button. Renders nothing if there is no error. */
export function Failure(props: { readonly error: unknown; readonly retry: () => void }) {
  if (props.error === undefined) return null;
  // The banner above the page already gives the cause.
  const { what, remedy } =
    isStale.value && isOutage(props.error)
      ? { what: 'This could not be loaded.', remedy: 'It appears as soon as the outage is over.' }
      : describe(props.error);
  return (
    <div class="failure" role="alert">
      <b class="act">{what}</b>
      <p>{remedy}</p>
      <Button onClick={props.retry}>Try again</Button>
    </div>
  );
}

/** Shows the error if an API call failed. Otherwise, shows "Loading" until the first result arrives. */
export function LoadStatus({ of: { value, error, reload } }: { readonly of: Loaded<unknown> }) {
  if (error !== undefined) return <Failure error={error} retry={reload} />;
  return value === undefined ? <Loading /> : null;
}

/** Tells a person who has no button for an action why that is. */
export function NeedsScope({ to = 'retry or cancel' }: { readonly to?: string }) {
  return may('operate') ? null : <span>To {to}, you need the “operate” scope.</span>;
}

export function Loading() {
  return (
    <p class="loading" aria-live="polite">
      Loading …
    </p>
  );
}

export function CopyButton(props: {
  readonly text: string;
  readonly label: string;
  readonly class?: string;
  readonly children?: ComponentChildren;
}) {
  const copy = (): Promise<void> =>
    copyText(props.text).then(
      () => notify('Copied.'),
      () => notify('The browser does not allow copying here.', true),
    );
  return (
    <Button class={props.class ?? 'little plain'} label={props.label} onClick={() => void copy()}>
      {props.children ?? (
        <>
          <Icon name="copy" />
          Copy
        </>
      )}
    </Button>
  );
}

/** Copies text to the clipboard. Falls back to `execCommand` over plain HTTP, where `navigator.clipboard` isn't available. */
async function copyText(text: string): Promise<void> {
  if (isSecureContext) return await navigator.clipboard.writeText(text);
  const fill = (event: ClipboardEvent): void => {
    event.clipboardData?.setData('text/plain', text);
    event.preventDefault();
  };
  document.addEventListener('copy', fill);
  const isCopied = document.execCommand('copy');
  document.removeEventListener('copy', fill);
  if (!isCopied) throw new Error('The browser did not copy the text.');
}
