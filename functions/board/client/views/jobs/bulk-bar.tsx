import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import type { AskedAction } from '../../asked-action.ts';
import type { Board } from '../../board-state.ts';
import { useBoard } from '../../hooks.ts';
import { plural, wholeNumber } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { Button } from '../../parts/parts.tsx';
import { Problem } from '../../problem.ts';
import { resolveAction } from '../job/dead-actions.ts';
import {
  cancelAction,
  priorityAction,
  rescheduleAction,
  runNowAction,
} from '../job/edit-actions.ts';
import type { ListState, StillList } from './still-list.ts';

interface BulkAction {
  readonly name: string;
  readonly applies: (job: JobSummary) => boolean;
  readonly dialog: (board: Board, jobs: readonly JobSummary[]) => AskedAction;
}

const isDead = (job: JobSummary): boolean => job.state === 'dead';
const isPending = (job: JobSummary): boolean => job.state === 'pending';

const ACTIONS: readonly BulkAction[] = [
  { name: 'Retry', applies: isDead, dialog: (board, jobs) => resolveAction(board, 'retry', jobs) },
  {
    name: 'Discard',
    applies: isDead,
    dialog: (board, jobs) => resolveAction(board, 'discard', jobs),
  },
  { name: 'Run now', applies: (job) => job.waiting_for === 'time', dialog: runNowAction },
  { name: 'Run later', applies: isPending, dialog: rescheduleAction },
  { name: 'Priority', applies: isPending, dialog: priorityAction },
  {
    name: 'Cancel jobs',
    applies: (job) => isPending(job) || job.state === 'running',
    dialog: cancelAction,
  },
];

/** Offers the actions that apply to at least one selected job. */
export function BulkBar({ list, state }: { readonly list: StillList; readonly state: ListState }) {
  const board = useBoard();
  const jobs = selectedJobs(state);
  if (jobs.length === 0) return null;
  const hasAllRows = jobs.length === state.rows.length;
  const hasOlder = Boolean(state.page?.next_cursor);
  return (
    <div class="bulk" role="region" aria-label="Selected jobs">
      <p>
        <b role="status">
          {hasAllRows && hasOlder ? 'The newest ' : ''}
          {wholeNumber(jobs.length)} selected
        </b>
        {(!hasAllRows || hasOlder || state.fresh.size > 0) && (
          <Button class="link" onClick={() => void list.selectAll()}>
            {state.loading ? 'Loading …' : 'Select all that match'}
          </Button>
        )}
      </p>
      <div>
        {ACTIONS.filter(({ applies }) => jobs.some(applies)).map((action) => (
          <Button
            key={action.name}
            class={action.name === 'Retry' ? 'little primary' : 'little'}
            onClick={() => ask(board, list, action)}
          >
            {action.name}
          </Button>
        ))}
        <Button class="little plain square" label="Clear selection" onClick={() => list.select([])}>
          <Icon name="close" />
        </Button>
      </div>
    </div>
  );
}

function selectedJobs({ rows, selected }: ListState): JobSummary[] {
  return rows.filter(({ id }) => selected.has(id));
}

/**
 * Only the jobs that the dialog has counted are changed. If fewer are dead by then, another person is working on them, so
 * nothing happens. Waiting jobs start all the time, so those are only skipped.
 */
function ask(board: Board, list: StillList, { applies, dialog }: BulkAction): void {
  const all = selectedJobs(list.state.peek());
  const jobs = all.filter(applies);
  const others = all.length - jobs.length;
  const action = dialog(board, jobs);
  let mustCheck = applies === isDead;
  board.ask({
    ...action,
    effect:
      action.effect +
      (others > 0 ? ` This does not apply to ${plural(others, 'other selected job')}.` : ''),
    async run(...input) {
      const count = selectedJobs(list.state.peek()).filter(applies).length;
      if (mustCheck && count !== jobs.length) {
        const detail = `Your selection now has ${plural(count, 'dead job')}, not ${jobs.length}.`;
        throw new Problem(`${detail} Nothing was changed. Check the list again.`);
      }
      mustCheck = false;
      const message = await action.run(...input);
      list.select([]);
      return message;
    },
  });
}
