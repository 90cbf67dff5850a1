import { useEffect, useMemo } from 'hono/jsx/dom';

import { askSettle } from '../../actions.ts';
import { useBoard, useLoaded } from '../../hooks.ts';
import { plural, shortId } from '../../parts/format.ts';
import { Folded } from '../../parts/hidden-value.tsx';
import { Ago, Button, Code, errorText, Failure, Link, StateBadge } from '../../parts/parts.tsx';
import { jobPath, withQuery } from '../../router.ts';
import type { Job, JobChild, JobStep } from '../../wire.ts';
import { askSendBack, askSettleStep } from '../people/decisions.ts';
import { Answers } from '../people/escalation-actions.tsx';

interface Props {
  readonly job: Job;
  readonly step: JobStep;
}

interface WaitOptions {
  readonly signals?: readonly string[];
  readonly question?: string;
  readonly choices?: readonly string[];
}

/** What a step waits for or has returned, and what a person can do with it. */
export function StepDetails({ job, step }: Props) {
  const board = useBoard();
  const { name, state, question_id } = step;
  const result: unknown = useMemo(
    () => JSON.parse(step.result_json ?? 'null') as unknown,
    [step.result_json],
  );
  const mayDecide = board.may('operate') || job.lease?.owner === board.session.actor;
  const { question = 'Question', choices } = (step.options ?? {}) as WaitOptions;
  const waits = state === 'open' && job.finished_at === null;
  const retry = (): void =>
    job.dead ? askSettle(board, 'retry', [job], undefined, name) : askSendBack(board, job, name);
  return (
    <>
      {question_id && <Link to={jobPath(question_id)}>{question}</Link>}
      <span class="quiet">{summary(step, result)}</span>
      {waits && step.until && (
        <span class="quiet">
          ends <Ago at={step.until} />
        </span>
      )}
      {waits && question_id && step.children?.['open'] === 1 && board.may('human') && (
        <Answers id={question_id} text={question} choices={choices} />
      )}
      {state === 'uncertain' &&
        mayDecide &&
        [true, false].map((happened) => (
          <Button class="small" onClick={() => askSettleStep(board, job.id, name, happened)}>
            {happened ? 'It was done' : 'It was not done'}
          </Button>
        ))}
      {(job.dead ? board.may('operate') : job.escalated && board.may('human')) && (
        <button type="button" class="link" onClick={retry}>
          Retry from this step
        </button>
      )}
      {step.kind === 'spawn' ? (
        <Folded title="Children">
          <Children job={job} step={step} />
        </Folded>
      ) : (
        result !== null && (
          <Folded title="Result">
            <Code value={result} />
          </Folded>
        )
      )}
    </>
  );
}

function summary(step: JobStep, result?: unknown): string {
  const { kind, state, result_left_out, options, children, rounds } = step;
  if (kind === 'spawn')
    return Object.entries(children ?? {})
      .map(([name, count]) => `${count} ${name}`)
      .join(', ');
  if (kind === 'loop') return plural(rounds ?? 0, 'round');
  if (result_left_out) return 'Result is too large to show';
  if (kind === 'step') return state === 'done' ? '' : errorText(result);
  if (kind === 'sleep') return 'Sleep';
  if (state === 'open') return (options as WaitOptions | null)?.signals?.join(' or ') ?? '';
  if (result === null) return 'Timed out';
  const end = result as Readonly<Record<string, string | undefined>>;
  if (kind === 'question')
    return `${end['state'] === 'succeeded' ? 'Answered' : 'Cancelled'} by ${end['by']}`;
  return end['signal'] ?? '';
}

function Children({ job, step }: Props) {
  const { value, error, reload } = useLoaded<{ readonly children: readonly JobChild[] }>(
    withQuery(`/v1/jobs/${job.id}/children`, { step: step.name }),
  );
  useEffect(reload, [summary(step)]);
  if (error !== undefined) return <Failure error={error} retry={reload} />;
  return (
    <ul class="plain">
      {value?.children.map(({ id, type, state }) => (
        <li key={id}>
          <Link to={jobPath(id)}>
            {type} <span class="mono">{shortId(id)}</span>
          </Link>{' '}
          <StateBadge state={state} />
        </li>
      ))}
    </ul>
  );
}
