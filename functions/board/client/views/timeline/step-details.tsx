import { useEffect, useMemo } from 'preact/hooks';

import type { Job, JobStep } from '../../../../../shared/jobs/schemas.ts';
import { useBoard, useLoaded } from '../../hooks.ts';
import { answerText, plural, sentence, shortId } from '../../parts/format.ts';
import { JsonTree } from '../../parts/json-tree.tsx';
import { Ago, Button, errorText, Failure, Link } from '../../parts/parts.tsx';
import { lookOfState, State } from '../../parts/state.tsx';
import { jobPath } from '../../router.ts';
import { resolveAction } from '../job/dead-actions.ts';
import { askResolveStep, askSendBack } from '../people/decisions.ts';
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

/** What a step waits for, and the buttons with which a person lets it continue. */
export function StepNeeds({ job, step }: Props) {
  const board = useBoard();
  const { name, state, question_id } = step;
  const mayDecide = board.may('operate') || job.lease?.owner === board.session.actor;
  const { question = 'Question', choices } = (step.options ?? {}) as WaitOptions;
  const waits = state === 'open' && job.finished_at === null;
  return (
    <div class={question_id || state === 'uncertain' ? 'entry-needs note watch' : 'entry-needs'}>
      {question_id && (
        <p>
          <Link to={jobPath(question_id)}>{question}</Link>
        </p>
      )}
      {waits && step.until && (
        <span class="small quiet">
          Ends <Ago at={step.until} />
        </span>
      )}
      {waits && question_id && step.children?.['open'] === 1 && board.may('human') && (
        <Answers id={question_id} text={question} choices={choices} />
      )}
      {state === 'uncertain' && <p>The step started, but did not report its end.</p>}
      {state === 'uncertain' &&
        mayDecide &&
        [true, false].map((happened) => (
          <Button class="little" onClick={() => askResolveStep(board, job.id, name, happened)}>
            {happened ? 'It was done' : 'It was not done'}
          </Button>
        ))}
    </div>
  );
}

/** The result or the children of a step. */
export function StepDetails({ job, step }: Props) {
  const board = useBoard();
  const result = useMemo(() => resultOf(step), [step]);
  const retry = (): void =>
    job.dead
      ? board.ask(resolveAction(board, 'retry', [job], step.name))
      : askSendBack(board, job, step.name);
  return (
    <>
      {step.kind === 'spawn' ? (
        <Children job={job} step={step} />
      ) : (
        result !== null && <JsonTree value={result} />
      )}
      {(job.dead ? board.may('operate') : job.escalated && board.may('human')) && (
        <Button class="little" onClick={retry}>
          Retry from this step
        </Button>
      )}
    </>
  );
}

function resultOf(step: JobStep): unknown {
  return JSON.parse(step.result_json ?? 'null');
}

export function stepSummary(step: JobStep): string {
  const { kind, state, result_left_out, options, children, rounds } = step;
  if (kind === 'spawn')
    return Object.entries(children ?? {})
      .map(([name, count]) => `${count} ${name}`)
      .join(', ');
  if (kind === 'loop') return plural(rounds ?? 0, 'round');
  if (result_left_out) return 'Result is too large to show';
  if (kind === 'step') return state === 'done' ? '' : errorText(resultOf(step));
  if (kind === 'sleep') return 'Sleep';
  if (state === 'open') return (options as WaitOptions | null)?.signals?.join(' or ') ?? '';
  const result = resultOf(step);
  if (result === null) return 'Timed out';
  const end = result as Readonly<Record<string, string | undefined>>;
  if (kind === 'question')
    return end['state'] === 'succeeded'
      ? `Answered by ${end['by']}: ${answerText(end['answer'])}`
      : `Cancelled by ${end['by']}`;
  return end['signal'] ?? '';
}

function Children({ job, step }: Props) {
  const { value, error, reload } = useLoaded('listChildren', { id: job.id, step: step.name });
  useEffect(reload, [stepSummary(step)]);
  if (error !== undefined) return <Failure error={error} retry={reload} />;
  return (
    <ul class="latest">
      {value?.children.map(({ id, type, state }) => (
        <li key={id}>
          <Link to={jobPath(id)}>
            {type} <span class="mono">{shortId(id)}</span>
          </Link>{' '}
          <State look={lookOfState(state)}>
            {state === 'open' || state === 'duplicate' ? sentence(state) : undefined}
          </State>
        </li>
      ))}
    </ul>
  );
}
