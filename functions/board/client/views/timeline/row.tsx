import { useState } from 'preact/hooks';

import type { Job } from '../../../../../shared/jobs/schemas.ts';
import { ErrorTrace } from '../../parts/error-trace.tsx';
import { duration, millis, sentence } from '../../parts/format.ts';
import { errorText, Moment } from '../../parts/parts.tsx';
import type { Axis } from './axis.ts';
import type { Entry } from './entries.ts';
import { StepDetails, StepNeeds, stepSummary } from './step-details.tsx';

const WORDS: Readonly<Record<string, string>> = {
  succeeded: 'Done',
  escalated: 'Needs a person',
  suspended: 'Began to wait',
};
const FAILED = new Set(['failed', 'lease_expired', 'retrying', 'uncertain']);

/** An attempt, a step or a wait, with its bar. Its name opens the details. */
export function BarRow(props: {
  readonly job: Job;
  readonly entry: Entry;
  readonly axis: Axis;
  readonly now: string;
}) {
  const { job, entry, axis } = props;
  const { started_at, waited_from, state = '', attempt, step } = entry;
  const ended_at = entry.ended_at ?? props.now;
  const [open, setOpen] = useState(false);
  const place = (at: string): number => axis.place(Date.parse(at));
  const bar = (name: string, from: string, to: string) => (
    <i class={name} style={{ left: `${place(from)}%`, width: `${place(to) - place(from)}%` }} />
  );
  const tone = toneOf(entry);
  const outcome = step ? stepSummary(step) : FAILED.has(state) ? errorText(attempt?.error) : '';
  return (
    <li class={step ? 'entry step' : 'entry main'}>
      <p title={entry.detail}>
        <button
          type="button"
          class="entry-name"
          aria-expanded={open}
          onClick={() => setOpen(!open)}
        >
          {entry.name}
        </button>{' '}
        <small>{entry.detail}</small>
      </p>
      <div class="track">
        {waited_from && bar('idle', waited_from, started_at)}
        {bar(tone, started_at, ended_at)}
      </div>
      <span class="dur">
        {attempt && !entry.byPerson ? millis(attempt.run_ms) : duration(started_at, ended_at)}
      </span>
      <span class={`outcome clip ${tone === 'ok' && !outcome ? 'is-plain' : ''}`} title={outcome}>
        <span class={tone === 'dead' ? 'act' : ''}>{WORDS[state] ?? sentence(state)}</span>
        {outcome && ' · '}
        <span>{outcome}</span>
      </span>
      {step && <StepNeeds job={job} step={step} />}
      {open && (
        <div class="entry-open">
          <p class="quiet">
            Started at <Moment at={started_at} />
            {entry.detail && ` on ${entry.detail}`}
            {waited_from && `, after waiting ${duration(waited_from, started_at)}`}.{' '}
            {attempt?.version && `Version: ${attempt.version}. `}
            {attempt?.failure_class && `Kind of error: ${attempt.failure_class}.`}
          </p>
          {step && <StepDetails job={job} step={step} />}
          {attempt?.error ? <ErrorTrace error={attempt.error} /> : null}
        </div>
      )}
    </li>
  );
}

function toneOf({ state = '', attempt, step, byPerson }: Entry): string {
  if (attempt?.next_state === 'dead') return 'dead';
  if (FAILED.has(state)) return 'failed';
  if (byPerson || step?.kind === 'question') return 'ask';
  const waits = step ? ['sleep', 'signal', 'join'].includes(step.kind) : state === 'waiting';
  return waits ? 'idle' : 'ok';
}

export function EventRow({ entry }: { readonly entry: Entry }) {
  return (
    <li class="entry is-event">
      <p class="entry-name">{entry.name}</p>
      <span class="small quiet">
        <Moment at={entry.started_at} /> · {entry.detail}
      </span>
    </li>
  );
}
