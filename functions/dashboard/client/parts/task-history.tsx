/** Tells the person who works on a job next what others have done and said. */
import type { ClaimHistory } from '../../../../shared/api/claims.ts';
import { jobPath } from '../router.ts';
import { Ago, Link } from './parts.tsx';

export type HistoryEntry = ClaimHistory['entries'][number];

const VERBS: Readonly<Record<string, string>> = {
  failed: 'could not finish it',
  released: 'gave it back',
  snoozed: 'put it off',
  lease_expired: 'stopped responding or ran out of time',
  asked: 'asked',
  retried: 'sent it back',
};

export function TaskHistory(props: {
  readonly title: string;
  readonly jobId: string;
  readonly entries: readonly HistoryEntry[];
  /** Says what `entries` lacks, if it isn't complete. */
  readonly gap: string | undefined;
}) {
  const { title, entries, gap } = props;
  if (entries.length === 0 && !gap) return null;
  return (
    <section class="task-history" aria-label={title}>
      <div class="section-head">
        <h2>{title}</h2>
      </div>
      {gap && (
        <div class="note watch">
          <p>
            {gap} <Link to={jobPath(props.jobId)}>See the whole history</Link>
          </p>
        </div>
      )}
      <ol>
        {entries.map(({ type, answer, ...entry }) => (
          <li>
            <Said {...entry} verb={VERBS[type] ?? type} />
            {answer && <Said {...answer} verb="answered" />}
          </li>
        ))}
      </ol>
    </section>
  );
}

/** Whether the entries show this note already. A job's `note` has no author, and may be the answer to an earlier question. */
export function showsNote(entries: readonly HistoryEntry[], note: string): boolean {
  return entries.some((entry) => (entry.answer ?? entry).text === note);
}

function Said(props: Omit<HistoryEntry, 'type' | 'answer'> & { readonly verb: string }) {
  const { by, verb, at, text, code } = props;
  return (
    <p>
      <small>
        <bdi>{by}</bdi> {verb} · <Ago at={at} />
      </small>
      {text || code}
    </p>
  );
}
