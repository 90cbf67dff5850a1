/** The job fields that are shared by the job and schedule forms. */
import type { ComponentProps } from 'preact';

import type { ApiResult } from '../../../../shared/client/connection.ts';
import { PRIORITIES, type JobOptionName } from '../../../../shared/jobs/options.ts';
import { getTypeWarning } from '../../../../shared/lib/suggest.ts';
import { isPullQueue } from '../actions.ts';
import { useLoaded } from '../hooks.ts';
import { Problem } from '../problem.ts';
import { Field, Suggestions, type Fields } from './form.tsx';
import { sentence } from './format.ts';

export const PRIORITY_NAMES = Object.fromEntries(PRIORITIES.map((name) => [name, sentence(name)]));

export const JOB_OPTIONS = {
  priority: { label: 'Priority', options: { '': 'Default', ...PRIORITY_NAMES } },
  ordering_key: {
    label: 'Ordering key',
    kind: 'key',
    hint: 'Jobs with the same key run one after another.',
  },
  dedup_key: {
    label: 'Dedup key',
    kind: 'key',
    hint: 'Only one job with this key can be pending or running.',
  },
  on_duplicate: {
    label: 'If the key is taken',
    options: { '': 'Default', return: 'Keep the other job', replace: 'Replace the other job' },
  },
  unique_key: {
    label: 'Unique key',
    kind: 'key',
    hint: 'Only one job of this type ever gets this key.',
  },
  expires_in_seconds: {
    label: 'Expires after',
    unitMs: 1000,
    hint: 'The job is cancelled if it has not started this long after it is due.',
  },
  debounce_key: {
    label: 'Debounce key',
    kind: 'key',
    hint: 'Only the last job with this key runs.',
  },
  debounce_seconds: { label: 'Debounce for', unitMs: 1000 },
  max_wait_seconds: { label: 'Debounce at most', unitMs: 1000 },
  tags: { label: 'Tags', kind: 'list', hint: 'One per line.' },
  payload_types: {
    label: 'Types in the payload',
    kind: 'json',
    hint: 'For values that JSON cannot represent, such as {"at": "Date"}.',
  },
  headers: { label: 'Headers', kind: 'json' },
  max_attempts: { label: 'Attempts', kind: 'number' },
  max_errors: { label: 'Attempts for unclassified errors', kind: 'number' },
  max_crashes: { label: 'Crash limit', kind: 'number' },
  escalate_after: { label: 'Failures before escalation', kind: 'number' },
  retry_for_seconds: { label: 'Stop retrying after (seconds)', kind: 'number' },
  schema_version: { label: 'Schema version', kind: 'number' },
} satisfies Record<JobOptionName, Fields[string]>;

export const JOB_FIELDS = {
  queue: { label: 'Queue' },
  type: { label: 'Job type', required: true },
  payload: { label: 'Payload', kind: 'json', required: true },
  ...JOB_OPTIONS,
} satisfies Fields;

export type JobTypes = ApiResult<'listJobTypes'>['types'];

/**
 * Returns the queue for a job or a schedule, which is that of its type if the field is empty.
 *
 * @throws {Problem} if the app defines the type for another queue, so that the job would never run
 */
export function chooseQueue(known: JobTypes, typeText: string, queueText: string): string {
  const [type, queue] = [typeText.trim(), queueText.trim()];
  const own = known.filter((one) => one.type === type).map((one) => one.queue);
  if (queue === '') return own[0] ?? type;
  if (own.length === 0 || own.includes(queue) || isPullQueue(queue)) return queue;
  throw new Problem(`${type} never runs in this queue. Choose ${own.join(' or ')}.`, 'queue');
}

/** Returns empty values for the keys that a type computes itself, because a copied key may not fit another payload. */
export function withoutOwnKeys(known: JobTypes, type: string): Record<string, null> {
  const keys = known.find((one) => one.type === type)?.own_keys ?? [];
  return Object.fromEntries(keys.map((name) => [name, null]));
}

/** The job type input. It suggests the app's types and warns about any other type, which only an external worker could run. */
export function TypeField(props: Omit<ComponentProps<typeof Field>, 'label'>) {
  const known = useLoaded('listJobTypes', {}).value?.types ?? [];
  const recent = useLoaded('listJobs', {}).value?.jobs ?? [];
  const type = props.value.trim();
  const warning = type === '' ? undefined : getTypeWarning(type, known);
  const list = `${props.id}-list`;
  const offered = new Set((known.length > 0 ? known : recent).map((one) => one.type));
  return (
    <>
      <Field
        {...props}
        label="Job type"
        hint={warning && <span class="watch">{warning}</span>}
        input={{ ...props.input, list, required: true, spellcheck: false }}
      />
      <Suggestions id={list} values={[...offered]} />
    </>
  );
}
