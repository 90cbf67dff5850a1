import type { ComponentChildren } from 'preact';

import { Link } from './parts.tsx';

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
          <Link to={crumb.to} class="crumb">
            {crumb.name}
          </Link>
          <span class="crumb" aria-hidden="true">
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
