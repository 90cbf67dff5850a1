import type { QueueDocument } from '../../../../../shared/queues/schemas.ts';
import type { QueueSettings } from '../../../../../shared/queues/settings.ts';
import { call, may, notify } from '../../dashboard-state.ts';
import { useLoaded } from '../../hooks.ts';
import {
  describeValue,
  FormChanges,
  ProblemLine,
  toOptions,
  UNITS,
  useForm,
  type FieldSpec,
  type Form,
} from '../../parts/form.tsx';
import { plural } from '../../parts/format.ts';
import { Button } from '../../parts/parts.tsx';
import { Problem } from '../../problem.ts';

/** The form fields for a queue's settings, with the most frequently changed settings first. */
export const SETTINGS: Readonly<Record<keyof QueueSettings, FieldSpec>> = {
  concurrency: {
    label: 'Jobs at once',
    hint: 'Across all workers',
    none: 'no limit',
    kind: 'number',
  },
  rate_limit_units: { label: 'Starts per interval', none: 'no limit', kind: 'number' },
  rate_limit_per_ms: { label: 'Interval', unitMs: 1, required: true },
  max_attempts: {
    label: 'Attempts',
    hint: 'Applies only to new jobs',
    kind: 'number',
    required: true,
  },
  backoff_initial_ms: {
    label: 'First retry within',
    hint: 'Later retries wait longer',
    unitMs: 1,
    required: true,
  },
  lease_seconds: {
    label: 'Lease',
    hint: 'A worker must report this often',
    unitMs: UNITS.s,
    required: true,
  },
  retention_days: { label: 'Keep finished jobs for', unitMs: UNITS.d, required: true },
  timeout_seconds: { label: 'Timeout', unitMs: UNITS.s, required: true },
  max_errors: {
    label: 'Attempts for unclassified errors',
    none: 'the same',
    kind: 'number',
  },
  max_crashes: { label: 'Crash limit', none: 'no limit', kind: 'number' },
  backoff_max_ms: { label: 'Longest wait for a retry', unitMs: 1, required: true },
  backoff_factor: {
    label: 'Backoff factor',
    hint: 'Multiplier for each retry delay, 1 to 100',
    range: [1, 100],
    kind: 'fraction',
    required: true,
  },
  backoff_jitter: {
    label: 'Jitter',
    hint: 'Random fraction of each retry delay, 0 to 1',
    kind: 'fraction',
    required: true,
  },
  retry_for_seconds: { label: 'Stop retrying after', unitMs: UNITS.s, required: true },
  sla_seconds: {
    label: 'SLA',
    hint: 'A job is late if it has not finished within this time',
    none: 'none',
    unitMs: UNITS.s,
  },
  on_exhausted: {
    label: 'A job that keeps failing',
    options: { dead: 'is dead', escalate: 'needs a person' },
  },
  escalate_after: { label: 'Failures before escalation', kind: 'number', required: true },
  key_mode: {
    label: 'Ordering keys',
    options: { ordered: 'preserve order', fair: 'are tenants (fair scheduling)' },
  },
  key_concurrency: {
    label: 'Open jobs per ordering key',
    hint: '1 keeps strict order',
    kind: 'number',
    required: true,
  },
  key_after_death: {
    label: 'After a dead job, the key’s next job',
    options: { block: 'waits', continue: 'runs' },
  },
  weight: {
    label: 'Weight',
    hint: 'Queues with a higher weight are served more often',
    kind: 'number',
    required: true,
  },
  dead_retention_days: { label: 'Keep dead jobs for', none: 'no limit', unitMs: UNITS.d },
  max_snoozes: { label: 'Snoozes per job', kind: 'number', required: true },
  delivery: { label: 'Delivery', options: { handler: 'handler', pull: 'pull' } },
};

/** How many settings are always visible. The rest are collapsed under "More settings". */
const COMMON_SETTINGS = 7;

export function Settings(props: { readonly queue: QueueDocument; readonly onSaved: () => void }) {
  const { queue, onSaved } = props;
  const types = useLoaded('listJobTypes', {}).value?.types ?? [];
  /** Names the job types whose definitions override any of these settings. */
  const describeExceptions = (names: readonly string[]): string => {
    const own = types
      .filter(
        (one) => one.queue === queue.name && names.some((name) => one.own_settings.includes(name)),
      )
      .map(({ type }) => type);
    return own.length === 0 ? '' : `The code sets its own value for ${own.join(', ')}`;
  };
  // The focused button is about to disappear. A field in which the user is typing keeps the focus.
  const focusTitle = (): void => {
    if (!document.activeElement?.matches('input, select'))
      document.getElementById('settings-title')?.focus({ preventScroll: true });
  };
  const reset = (): void => {
    form.reset();
    focusTitle();
  };
  const form: Form = useForm(SETTINGS, {
    prefix: '',
    subject: [queue.name, queue.created_at],
    saved: queue,
    async send(values) {
      if (changes.length === 0) return;
      const { backoff_initial_ms: first = 0, backoff_max_ms: longest = queue.backoff_max_ms } =
        values;
      if (Number(first) > Number(longest))
        throw new Problem(
          `Enter at most the “${SETTINGS.backoff_max_ms.label}”, or raise that too.`,
          'backoff_initial_ms',
        );
      await call('putQueue', { ...values, queue: queue.name });
      const exceptions = describeExceptions(Object.keys(values));
      notify(`${queue.name} saved. ${exceptions || 'The change is in History'}.`);
      onSaved();
      focusTitle();
    },
  });
  const { changes, problem, submit } = form;
  const rows = (Object.keys(SETTINGS) as (keyof QueueSettings)[]).map((name) => (
    <Row key={name} name={name} queue={queue} form={form} exceptions={describeExceptions([name])} />
  ));
  return (
    <form class="settings" aria-labelledby="settings-title" onSubmit={submit}>
      <div class="section-head">
        <h2 id="settings-title" tabindex={-1}>
          Limits and settings
        </h2>
      </div>
      <ul class="list">{rows.slice(0, COMMON_SETTINGS)}</ul>
      <details class="fold">
        <summary>More settings</summary>
        <ul class="list">{rows.slice(COMMON_SETTINGS)}</ul>
      </details>
      {changes.length > 0 && (
        <div class="unsaved">
          <div class="said" aria-live="polite">
            <FormChanges form={form} />
            {problem === '' ? null : <ProblemLine>{problem}</ProblemLine>}
          </div>
          <div class="send">
            <button type="submit" class="button primary">
              Save {plural(changes.length, 'change')}
            </button>
            <Button class="plain" onClick={reset}>
              Undo
            </Button>
          </div>
        </div>
      )}
    </form>
  );
}

function Row(props: {
  readonly name: keyof QueueSettings;
  readonly queue: QueueDocument;
  readonly form: Form;
  readonly exceptions: string;
}) {
  const { name, form } = props;
  const text = form.text(name);
  const setting = SETTINGS[name];
  const { label, options } = setting;
  const { on_exhausted, escalate_after, max_attempts } = props.queue;
  const takeover =
    name === 'max_attempts' && on_exhausted === 'escalate' && escalate_after < max_attempts
      ? `But a person takes over after ${plural(escalate_after, 'failed attempt')}`
      : undefined;
  const caveat = [props.exceptions, takeover].filter(Boolean).join('. ');
  const hint = [setting.hint, caveat].filter(Boolean).join('. ');
  if (!may('operate'))
    return (
      <li>
        <span>{label}</span>
        <span>{describeValue(setting, props.queue[name])}</span>
        {caveat && <small>{caveat}</small>}
      </li>
    );
  const { problem } = form.field(name);
  const shared = {
    id: name,
    class: 'input',
    value: text,
    'aria-invalid':
      Boolean(problem) || form.changes.some((change) => change.name === name && change.problem),
    'aria-describedby': problem && `${name}-note`,
    onInput: (event: Event) => form.set(name, (event.target as HTMLInputElement).value),
  };
  return (
    <li>
      <label for={name}>{label}</label>
      {options ? (
        <select {...shared}>{toOptions(options, text)}</select>
      ) : (
        <input {...shared} placeholder={setting.none} autocomplete="off" />
      )}
      {problem ? (
        <ProblemLine id={`${name}-note`}>{problem}</ProblemLine>
      ) : (
        hint && <small>{hint}</small>
      )}
    </li>
  );
}
