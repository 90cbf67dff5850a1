/** What the tabs of the history share. */
import { useLayoutEffect, useState } from 'preact/hooks';

import type { Filters, Query } from '../../router.ts';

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
        onInput={(event: Event) => setText((event.target as HTMLInputElement).value)}
      />
      <button type="submit" class="button">
        Filter
      </button>
    </form>
  );
}
