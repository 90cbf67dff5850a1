import type { Job } from '../../../../../shared/jobs/schemas.ts';
import { askAssign, askCancel } from '../../actions.ts';
import { useBoard } from '../../hooks.ts';
import { Icon } from '../../parts/icon.tsx';
import { Button, Link } from '../../parts/parts.tsx';
import { pathTo } from '../../router.ts';
import { EscalationActions } from '../people/escalation-actions.tsx';
import { resolveAction } from './dead-actions.ts';
import { priorityAction, rescheduleAction, runNowAction, signalAction } from './edit-actions.ts';

/** Everything that this person may do with the job in its present state. */
export function JobActions({ job }: { readonly job: Job }) {
  const board = useBoard();
  const { ask } = board;
  const state = board.may('operate') ? job.state : undefined;
  const isLive = job.state === 'pending' || job.state === 'running';
  return (
    <>
      {state && isLive && !job.cancel_requested && (
        <Button class="plain" onClick={() => askCancel(board, job)}>
          Cancel
        </Button>
      )}
      {state === 'dead' && (
        <Button class="plain" onClick={() => askAssign(board, job)}>
          Assign
        </Button>
      )}
      {state === 'dead' && (
        <Button class="plain" onClick={() => ask(resolveAction(board, 'discard', [job]))}>
          Discard
        </Button>
      )}
      {state === 'pending' && (
        <Button class="plain" onClick={() => ask(priorityAction(board, [job]))}>
          Priority
        </Button>
      )}
      {board.may('signal') && (isLive || (!job.finished_at && job.steps.length > 0)) && (
        <Button
          class={job.waiting_for === 'signal' ? 'primary' : 'plain'}
          onClick={() => ask(signalAction(board, job))}
        >
          Send signal
        </Button>
      )}
      {board.may('enqueue') && job.type !== 'leasehold.question' && (
        <Link class="button" to={pathTo('new-job', { from: job.id })}>
          Run as new job
        </Link>
      )}
      {state === 'pending' && (
        <Button onClick={() => ask(rescheduleAction(board, [job]))}>Reschedule</Button>
      )}
      {state && job.waiting_for === 'time' && (
        <Button class="primary" onClick={() => ask(runNowAction(board, [job]))}>
          Run now
        </Button>
      )}
      {state === 'dead' && (
        <Button class="primary" onClick={() => ask(resolveAction(board, 'retry', [job]))}>
          <Icon name="retry" />
          Retry
        </Button>
      )}
      {job.state === 'escalated' && <EscalationActions job={job} />}
    </>
  );
}
