/** The two dialogs of a backfill: the first asks for its pace, and the second shows its dry run. */
import { describeSkipped } from '../../../../../shared/actions/outcomes.ts';
import { countReruns, sendBackfill } from '../../../../../shared/client/resolve-matching.ts';
import { MAX_RETRIES_PER_SECOND } from '../../../../../shared/lib/limits.ts';
import { createIds } from '../../../../../shared/lib/web-ports.ts';
import { REASON, theJobs } from '../../actions.ts';
import { ask, call, clock, may } from '../../dashboard-state.ts';
import { clockTime, plural, wholeNumber } from '../../parts/format.ts';
import { Problem } from '../../problem.ts';
import type { Filters } from '../../router.ts';

export function mayBackfill({ type, state }: Filters): boolean {
  return type !== undefined && state === 'succeeded' && may('operate') && may('enqueue');
}

export function askBackfill(filter: Filters): void {
  ask({
    title: `Rerun the succeeded ${filter['type']} jobs?`,
    subject: filter,
    effect:
      'Each job that matches this list runs again as a new job, oldest first. You see a preview before anything starts.',
    fields: [
      { name: 'per_second', label: 'Jobs per second', hint: 'By default, all are due at once.' },
    ],
    confirm: 'Preview',
    async run({ per_second = '' }) {
      await askToConfirm(filter, parseRate(per_second));
      return '';
    },
  });
}

function parseRate(text: string): number | undefined {
  if (text === '') return undefined;
  if (/^[1-9]\d*$/.test(text) && Number(text) <= MAX_RETRIES_PER_SECOND) return Number(text);
  const most = wholeNumber(MAX_RETRIES_PER_SECOND);
  throw new Problem(`Enter a whole number from 1 to ${most}.`, 'per_second');
}

async function askToConfirm(filter: Filters, per_second: number | undefined): Promise<void> {
  // Choose the id only once, so that a retry after a lost response runs no job twice.
  const request = { filter, per_second, id: createIds({ now: () => clock.peek() }).uuidv7() };
  const seen = await call('rerunJobs', { ...request, dry_run: true });
  const [count, items] = [countReruns(seen), describeSkipped(seen.skipped)];
  if (seen.ends_at === null) throw new Problem(`No job would run again. ${items.join(' ')}`);
  const due = per_second
    ? `The last one is due at ${clockTime(seen.ends_at, clock.peek())}.`
    : 'All are due at once.';
  const held = ` Later jobs wait behind the ${plural(seen.ordered, 'job')} with an ordering key.`;
  ask({
    title: `Rerun ${plural(count, 'job')} of ${filter['type']}?`,
    subject: filter,
    effect: `The old jobs and their results stay as they are. ${due}${seen.ordered > 0 ? held : ''}`,
    list: items.length > 0 ? { title: 'Left out:', items } : undefined,
    warning:
      'All of their work is done again, with new idempotency keys. For example, customers could be charged twice.',
    fields: [REASON],
    confirm: `Rerun ${theJobs(count)}`,
    danger: true,
    async run({ reason }, progress) {
      const done = await sendBackfill(
        (cursor) => call('rerunJobs', { ...request, reason, expected_count: seen.count, cursor }),
        (added) => progress(`${wholeNumber(added)} of ${wholeNumber(count)} …`),
      );
      return `${plural(done.count, 'job')} added.`;
    },
  });
}
