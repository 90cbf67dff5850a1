import { useLayoutEffect, useState } from 'preact/hooks';

import { MAX_PAGE_SIZE } from '../../../../../shared/lib/limits.ts';
import { call } from '../../dashboard-state.ts';
import { useSubmit } from '../../parts/form.tsx';
import type { TabProps } from '../../parts/page.tsx';
import { Button } from '../../parts/parts.tsx';

const MAX_OFFERED = 8;

/**
 * Filters the history by who made a change. The API needs the exact name, so we look up a partial
 * name among the people who made the latest changes.
 */
export function ActorFilter({ query, change }: TabProps) {
  const { actor = '' } = query;
  const [text, setText] = useState(actor);
  const [offered, setOffered] = useState<readonly string[]>([]);
  useLayoutEffect(() => setText(actor), [actor]);
  const choose = (name: string): void => {
    setOffered([]);
    setText(name);
    change({ actor: name });
  };
  const { submit } = useSubmit(async () => {
    const typed = text.trim();
    const found = typed === '' ? [] : await findActors(typed).catch((): string[] => []);
    if (found.length > 1 && !found.includes(typed)) setOffered(found.slice(0, MAX_OFFERED));
    else choose(found.length === 1 ? found.join() : typed);
  });
  return (
    <form onSubmit={submit}>
      <input
        class="input"
        type="search"
        aria-label="Name"
        placeholder="Name, such as sam"
        spellcheck={false}
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
      />
      <button type="submit" class="button">
        Filter
      </button>
      {offered.map((name) => (
        <Button key={name} class="link" onClick={() => choose(name)}>
          {name}
        </Button>
      ))}
    </form>
  );
}

async function findActors(part: string): Promise<string[]> {
  const { changes } = await call('listChanges', { limit: MAX_PAGE_SIZE });
  const names = new Set(changes.map(({ actor }) => actor));
  return [...names].filter((name) => name.toLowerCase().includes(part.toLowerCase()));
}
