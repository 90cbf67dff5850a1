import type { ComponentProps } from 'preact';

import { getTypeWarning } from '../../../../shared/lib/suggest.ts';
import { useLoaded } from '../hooks.ts';
import { Field, Suggestions } from './field.tsx';

/** The field for a job type. It offers the app's types, and warns of others, which only a worker elsewhere could run. */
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
