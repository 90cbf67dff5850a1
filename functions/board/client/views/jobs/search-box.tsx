import { useRef, useState } from 'preact/hooks';

import { useBoard } from '../../hooks.ts';
import { clockTime } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { pathTo, type Filters, type Query } from '../../router.ts';
import { TOKENS, withTyped, wordsOf } from './job-filter.ts';

/** Shows each filter as a token. Enter adds one, and Backspace removes the last. */
export function SearchBox({ filter }: { readonly filter: Filters }) {
  const { go, clock } = useBoard();
  const input = useRef<HTMLInputElement>(null);
  const [hints, setHints] = useState(false);
  const tokens = tokensOf(filter, clock.peek());
  const write = (text: string): void => {
    if (input.current) input.current.value = text;
    input.current?.focus();
    setHints(false);
  };
  const show = (next: Query): void => {
    go(pathTo('jobs', next), 'replace');
    write('');
  };
  return (
    <form
      class="search"
      role="search"
      onSubmit={(event: Event) => {
        event.preventDefault();
        show(withTyped(filter, input.current?.value ?? '', clock.peek()));
      }}
    >
      <div class="search-box">
        <Icon name="search" />
        <span class="tokens">
          {tokens.map(({ label, value, without }) => (
            <span class="token" key={`${label}:${value}`}>
              {label && <span>{label}</span>}
              {value}
              <button
                type="button"
                aria-label={`Remove ${label} ${value}`}
                onClick={() => show(without)}
              >
                <Icon name="close" />
              </button>
            </span>
          ))}
        </span>
        <input
          ref={input}
          aria-label="Add a filter"
          placeholder="Type, id, tag or customer_id:cus_4711"
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          onFocus={() => setHints(!input.current?.value)}
          onInput={() => setHints(!input.current?.value)}
          onKeyDown={({ key, repeat }: KeyboardEvent) => {
            const last = tokens.at(-1);
            if (key === 'Escape') setHints(false);
            if (key === 'Backspace' && !repeat && !input.current?.value && last) show(last.without);
          }}
        />
      </div>
      <div class="suggest" hidden={!hints}>
        <p>Search for a payload value or an error message, or add a filter</p>
        {TOKENS.map(([prefix, , hint]) => (
          <button
            type="button"
            tabindex={-1}
            onMouseDown={(event: Event) => event.preventDefault()}
            onClick={() => write(`${prefix}:`)}
          >
            <code>{prefix}:</code>
            <span>{hint}</span>
          </button>
        ))}
      </div>
    </form>
  );
}

function tokensOf(filter: Filters, now: number) {
  const words = wordsOf(filter['search']);
  return [
    ...TOKENS.flatMap(([label, name]) => {
      const value = filter[name];
      if (value === undefined) return [];
      const isTime = (name === 'from' || name === 'until') && Date.parse(value) > 0;
      return {
        label,
        value: isTime ? clockTime(value, now) : value,
        without: { ...filter, [name]: '' },
      };
    }),
    ...words.map((value) => ({
      label: '',
      value,
      without: { ...filter, search: words.filter((word) => word !== value).join(' ') },
    })),
  ];
}
