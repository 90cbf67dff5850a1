import { useBoard } from '../../hooks.ts';
import { Head } from '../../parts/page.tsx';
import { Link } from '../../parts/parts.tsx';
import { pathTo, type Filters, type Query } from '../../router.ts';
import { Changes } from './changes.tsx';
import { AllEvents } from './events.tsx';
import { PastJobs } from './past-jobs.tsx';

const TABS = [
  { view: undefined, name: 'Changes', Tab: Changes },
  { view: 'events', name: 'All events', Tab: AllEvents },
  { view: 'jobs', name: 'Jobs at a point in time', Tab: PastJobs },
] as const;

export function HistoryView({ query }: { readonly query: Filters }) {
  const { go } = useBoard();
  const open = TABS.find(({ view }) => view === query['view']) ?? TABS[0];
  const change = (next: Query): void => go(pathTo('history', { ...query, ...next }), 'replace');
  return (
    <>
      <Head title="History" />
      <nav class="tabs" aria-label="History">
        {TABS.map(({ view, name }) => (
          <Link
            key={name}
            to={pathTo('history', { view, queue: query['queue'] })}
            current={view === open.view}
          >
            {name}
          </Link>
        ))}
      </nav>
      <div class="history">
        <open.Tab query={query} change={change} />
      </div>
    </>
  );
}
