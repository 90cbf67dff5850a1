import { useRef, useState } from 'preact/hooks';

import type { ApiInput } from '../../../../../shared/client/connection.ts';
import type { Job } from '../../../../../shared/jobs/schemas.ts';
import { createIds } from '../../../../../shared/lib/web-ports.ts';
import type { QueueOverview } from '../../../../../shared/queues/schemas.ts';
import { nameOfJob } from '../../actions.ts';
import { useBoard } from '../../hooks.ts';
import { Choice } from '../../parts/choice.tsx';
import { Field, ProblemLine, Suggestions } from '../../parts/field.tsx';
import { shortId } from '../../parts/format.ts';
import { NUMBER_FIELDS, PRIORITY_NAMES } from '../../parts/job-options.ts';
import { JsonField } from '../../parts/json-field.tsx';
import { jsonText } from '../../parts/json-text.ts';
import { Answer } from '../../parts/page.tsx';
import { CopyButton, Link } from '../../parts/parts.tsx';
import { describe, isRejected } from '../../problem.ts';
import { jobPath, pathTo } from '../../router.ts';
import { curlCommand } from '../first-run/snippets.ts';
import {
  draftOf,
  hasUnsafeNumber,
  NUMBER_OPTIONS,
  problemsOf,
  requestOf,
  type Draft,
} from './draft.ts';
import { TypeField } from '../../parts/type-field.tsx';

const WHEN = { '0': 'Now', '600': 'In 10 min', '3600': 'In 1 h', at: 'Other time' };
const ON_DUPLICATE = { '': 'Keep the other job', replace: 'Replace the other job' };

export function JobForm({
  source,
  queue,
}: {
  readonly source?: Job;
  readonly queue?: string | undefined;
}) {
  const { overview, mount } = useBoard();
  const queues = overview.value?.queues;
  const [draft, setDraft] = useState(() => draftOf(source, queue));
  const [submitted, setSubmitted] = useState(false);
  const { add, busy, failure } = useAddJob();
  const problems = problemsOf(draft);
  const field = (name: string) => ({
    id: `job-${name}`,
    value: draft[name] ?? '',
    problem: submitted ? problems[name] : undefined,
    onInput: (text: string) => setDraft((was) => ({ ...was, [name]: text })),
  });
  const submit = (event: Event): void => {
    event.preventDefault();
    setSubmitted(true);
    const [wrong] = Object.keys(problems);
    if (wrong === undefined) return void add(requestOf(draft));
    const input = document.getElementById(`job-${wrong}`);
    input?.closest('details')?.setAttribute('open', '');
    input?.focus();
  };
  const code = curlCommand(location.origin + mount.api, jsonText(requestOf(draft)));
  return (
    <form class="plans" noValidate onSubmit={submit}>
      <div>
        <Answer>
          {source ? (
            <>
              <strong>
                A copy of <Link to={jobPath(source.id)}>{nameOfJob(source)}</Link>.
              </strong>{' '}
              The original stays {source.dead ? 'dead' : 'as it is'}.
            </>
          ) : (
            <strong>Add a job by hand.</strong>
          )}
        </Answer>
        <div class="write">
          <div class="pair">
            <Field
              {...field('queue')}
              label="Queue"
              input={{ list: 'queues', placeholder: 'The default of its type' }}
            />
            <TypeField {...field('type')} />
            <Suggestions id="queues" values={queues?.map(({ name }) => name) ?? []} />
          </div>
          <JsonField {...field('payload')} label="Payload" rows={12} />
          <fieldset class="field">
            <legend>When</legend>
            <Choice
              class="presets"
              label="Start"
              options={WHEN}
              value={field('when').value}
              onChange={field('when').onInput}
            />
            {draft['when'] === 'at' && (
              <Field {...field('at')} label="Run at" input={{ type: 'datetime-local' }} />
            )}
          </fieldset>
          <details class="fold">
            <summary>
              More options{' '}
              <span class="quiet">
                {source ? 'copied from the original' : 'all have a default'}
              </span>
            </summary>
            <div class="pair">
              <Field {...field('priority')} label="Priority" options={PRIORITY_NAMES} />
              <Field
                {...field('ordering_key')}
                label="Ordering key"
                hint="Jobs with the same key run one after another."
              />
              <Field
                {...field('dedup_key')}
                label="Dedup key"
                hint="Only one job with this key can wait or run."
              />
              <Field
                {...field('on_duplicate')}
                label="If the key is taken"
                options={ON_DUPLICATE}
              />
              <Field {...field('tags')} label="Tags" rows={3} hint="One per line." />
              <JsonField {...field('headers')} label="Headers" rows={3} />
              {NUMBER_OPTIONS.map((name) => (
                <Field
                  {...field(name)}
                  label={NUMBER_FIELDS[name].label}
                  input={{ inputmode: 'numeric' }}
                />
              ))}
            </div>
          </details>
          {warningsOf(draft, source, queues).map((text) => (
            <p key={text} class="note watch">
              {text}
            </p>
          ))}
          {failure && <ProblemLine>{failure}</ProblemLine>}
          <div class="send">
            <button type="submit" class="button primary" aria-disabled={busy}>
              Add job
            </button>
            <Link class="button plain" to={source ? jobPath(source.id) : pathTo('jobs')}>
              Cancel
            </Link>
          </div>
        </div>
      </div>
      <section class="edit" aria-label="The same with curl">
        <div class="section-head">
          <h2>The same with curl</h2>
          <CopyButton class="plain little end" text={code} label="Copy the command" />
        </div>
        <pre class="code wrapped">{code}</pre>
      </section>
    </form>
  );
}

/** All requests of a form have the same job id. So a double click, or a second try after a lost answer, adds one job. */
function useAddJob() {
  const { call, clock, go, notify } = useBoard();
  const id = useRef<string | null>(null);
  const [busy, setBusy] = useState(false);
  const [failure, setFailure] = useState('');
  const add = async (request: ApiInput<'enqueueJob'>): Promise<void> => {
    if (busy) return;
    id.current ??= createIds({ now: () => clock.peek() }).uuidv7();
    setBusy(true);
    try {
      const added = await call('enqueueJob', { ...request, id: id.current });
      if (added.outcome !== 'duplicate') {
        notify('Job added.');
        return go(jobPath(added.id), 'replace');
      }
      setFailure(
        `Not added: job ${shortId(added.id)} has the same dedup key. Change the key under “More options”.`,
      );
    } catch (error) {
      const { what, remedy } = describe(error);
      const exists = isRejected(error, 'job_id_conflict');
      setFailure(
        exists
          ? `Job ${shortId(id.current)} was already added, without your latest changes.`
          : `${what} ${remedy}`,
      );
    }
    setBusy(false);
  };
  return { add, busy, failure };
}

function warningsOf(draft: Draft, source?: Job, queues?: readonly QueueOverview[]): string[] {
  const name = draft['queue']?.trim();
  const queue = queues?.find((one) => one.name === name);
  const isBlocked =
    (source?.dead ?? source?.escalated)?.blocks_ordering_key &&
    name === source?.queue &&
    draft['ordering_key'] === source?.ordering_key;
  return [
    hasUnsafeNumber(source?.payload) &&
      'The original has a very large number, which may be rounded here. Check it, and put it in quotes.',
    name && queues && !queue && `“${name}” is not a known queue. Adding the job creates it.`,
    queue?.paused && `${name} is paused. The job waits until you resume it.`,
    isBlocked &&
      'The original blocks this ordering key. The copy waits until the original is finished or discarded.',
  ].flatMap((text) => text || []);
}
