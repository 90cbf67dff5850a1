import { useState, type Child } from 'hono/jsx/dom';

import { Code } from './parts.tsx';

/** Shows a value only after a click, because it may be private. */
export function Hidden({ title, value }: { readonly title: string; readonly value: unknown }) {
  const [shown, setShown] = useState(false);
  const id = `hidden-${title.toLowerCase()}`;
  return (
    <section class="panel" aria-labelledby={id}>
      <div class="panel-head">
        <h2 id={id}>{title}</h2>
        <button
          type="button"
          class="button small"
          aria-expanded={shown ? 'true' : 'false'}
          onClick={() => setShown(!shown)}
        >
          {shown ? 'Hide' : 'Show'} {title.toLowerCase()}
        </button>
      </div>
      {shown ? (
        <Code value={value} />
      ) : (
        <p class="quiet">Hidden, because it may contain personal data.</p>
      )}
    </section>
  );
}

/** The same within a line. Its content is rendered, and so loaded, only while it is open. */
export function Folded({ title, children }: { readonly title: string; readonly children: Child }) {
  const [shown, setShown] = useState(false);
  return (
    <details onToggle={(event: Event) => setShown((event.target as HTMLDetailsElement).open)}>
      <summary>{title}</summary>
      {shown ? children : null}
    </details>
  );
}
