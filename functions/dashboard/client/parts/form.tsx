/**
 * The forms of jobs, schedules and queues. A table describes the fields by their names in the API: how a value reads, and
 * how a text becomes a value. A form stores only the texts that the person has changed, and sends only those. All other
 * fields show the newest saved value, so a colleague's change of another field stays.
 */
import type { ComponentChildren, ComponentProps } from 'preact';
import { useRef, useState } from 'preact/hooks';

import type { JsonValue } from '../../../../shared/lib/json.ts';
import { describe } from '../problem.ts';
import { jsonText, readJson, type ReadJson } from './format.ts';
import { Icon } from './icon.tsx';

export interface FieldSpec {
  readonly label: string;
  readonly hint?: string;
  /** Default: a text without spaces at its ends. A `key` keeps them. A `list` has one text per line. */
  readonly kind?: 'number' | 'fraction' | 'json' | 'list' | 'key' | 'time';
  /** For a fraction. Default: 0 to 1. */
  readonly range?: readonly [least: number, most: number];
  /** For a duration: the milliseconds in one unit of the API's number. */
  readonly unitMs?: number;
  /** Labels by value. */
  readonly options?: Readonly<Record<string, string>>;
  readonly required?: boolean;
  /** What an empty field means. Default: "Default". */
  readonly none?: string;
  /** Puts a text into words for people. */
  readonly words?: (text: string) => string;
}

export type Fields = Readonly<Record<string, FieldSpec>>;
type Values = Readonly<Record<string, unknown>>;

export const UNITS = { d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000, ms: 1 };

export type Form = ReturnType<typeof useForm>;

interface FormOptions {
  /** Starts the ids of the inputs. */
  readonly prefix: string;
  /** The values on the server; missing if the form creates something. */
  readonly saved?: Values | undefined;
  /** The values with which such a form starts. */
  readonly initial?: Values;
  /** Gets the changed values. An emptied field is null. */
  readonly send: (values: Values) => Promise<void>;
}

export function useForm(fields: Fields, { prefix, saved, initial, send }: FormOptions) {
  const [typed, setTyped] = useState<Readonly<Record<string, string | undefined>>>({});
  const [submitted, setSubmitted] = useState(false);
  const getSpec = (name: string): FieldSpec => fields[name] ?? { label: name };
  const startText = (name: string): string => toText(getSpec(name), (saved ?? initial)?.[name]);
  const text = (name: string): string => typed[name] ?? startText(name);
  // Not every value can be typed, such as a fraction of a second. Untouched JSON still has numbers to check.
  const read = (name: string, spec: FieldSpec): ReadJson =>
    typed[name] === undefined && initial?.[name] && spec.kind !== 'json' && text(name) !== ''
      ? { value: initial[name] as JsonValue }
      : parseText(spec, text(name));
  const changes = Object.entries(fields)
    .filter(([name]) => !saved || typed[name] !== undefined)
    .map(([name, spec]) => ({
      name,
      spec,
      old: saved?.[name] ?? null,
      ...read(name, spec),
    }))
    .filter(({ value, old }) => JSON.stringify(value) !== JSON.stringify(old));
  const values = Object.fromEntries(changes.map(({ name, value }) => [name, value]));
  const wrong = changes.find((change) => change.problem);
  const { problem, submit } = useSubmit(async () => {
    setSubmitted(true);
    if (wrong === undefined) return await send(values);
    const input = document.getElementById(prefix + wrong.name);
    input?.closest('details')?.setAttribute('open', '');
    input?.focus();
  });
  const set = (name: string, next: string): void => {
    setTyped((was) => ({ ...was, [name]: next === startText(name) ? undefined : next }));
    setSubmitted(false);
  };
  return {
    changes,
    values,
    text,
    set,
    submit,
    /** The first field with a mistake, and why the server has rejected the values. The next input clears both. */
    wrong: submitted ? wrong : undefined,
    problem: submitted ? problem : '',
    reset: (): void => setTyped({}),
    /** The properties of a `Field`. */
    field: (name: string, input: object = {}) => {
      const { label, hint, kind, options } = getSpec(name);
      return {
        id: prefix + name,
        label,
        hint,
        options,
        rows: kind === 'list' || kind === 'json' ? 3 : 1,
        value: text(name),
        problem: submitted ? changes.find((change) => change.name === name)?.problem : undefined,
        onInput: (next: string) => set(name, next),
        input: { spellcheck: false, ...(kind === 'number' && { inputmode: 'numeric' }), ...input },
      };
    },
  };
}

/** Submits a form once at a time. `problem` says why the last try failed. */
export function useSubmit(send: () => Promise<void>) {
  const busy = useRef(false);
  const [problem, setProblem] = useState('');
  const submit = (event: Event): void => {
    event.preventDefault();
    if (busy.current) return;
    busy.current = true;
    setProblem('');
    void send()
      .catch((error: unknown) => setProblem(describe(error).what))
      .finally(() => (busy.current = false));
  };
  return { problem, submit };
}

/** A value for an input. A duration gets the largest unit in which it is exact. */
function toText({ kind, unitMs, required }: FieldSpec, value: unknown): string {
  if (kind === 'json' && (required || value)) return jsonText(value);
  if (Array.isArray(value)) return value.join('\n');
  if (typeof value !== 'number') return typeof value === 'string' ? value : '';
  if (unitMs === undefined) return String(value);
  const ms = value * unitMs;
  const [unit, size] = Object.entries(UNITS).find(([, each]) => ms >= each && ms % each === 0) ?? [
    's',
    1,
  ];
  return `${ms / size} ${unit}`;
}

/** The value for the API. The server checks the range. */
function parseText({ kind, unitMs, range, required }: FieldSpec, input: string): ReadJson {
  const text = input.trim();
  if (text === '' && !required) return { value: null };
  if (unitMs !== undefined) {
    const [, amount, unit] = /^(\d+(?:\.\d+)?) *(d|h|min|s|ms)$/.exec(text) ?? [];
    const value = Math.round(Number(amount) * UNITS[unit as keyof typeof UNITS]) / unitMs;
    if (Number.isInteger(value)) return { value };
    return {
      problem:
        unitMs === UNITS.d
          ? 'Enter whole days, such as 30 d.'
          : 'Enter a duration, such as 30 s, 5 min or 2 h.',
    };
  }
  if (kind === 'number')
    return /^\d{1,15}$/.test(text) ? { value: Number(text) } : { problem: 'Enter a whole number.' };
  const [least, most] = range ?? [0, 1];
  if (kind === 'fraction')
    return Number(text) >= least && Number(text) <= most
      ? { value: Number(text) }
      : { problem: `Enter a number from ${least} to ${most}.` };
  if (kind === 'time')
    return Date.parse(text)
      ? { value: new Date(text).toISOString() }
      : { problem: 'Enter a time.' };
  if (kind === 'json') return readJson(input);
  if (kind === 'list') return { value: input.split('\n').filter(Boolean) };
  return text === ''
    ? { problem: 'This field is required.' }
    : { value: kind === 'key' ? input : text };
}

export function describeValue(spec: FieldSpec, value: unknown): string {
  const text = toText(spec, value);
  return spec.words?.(text) ?? spec.options?.[text] ?? (text || (spec.none ?? 'Default'));
}

/** The inputs of some fields of a form. */
export function FormFields({ form, fields }: { readonly form: Form; readonly fields: Fields }) {
  return Object.entries(fields).map(([name, { kind }]) => {
    const Input = kind === 'json' ? JsonField : Field;
    return <Input key={name} {...form.field(name)} />;
  });
}

/** What a form will change. */
export function FormChanges({ form }: { readonly form: Form }) {
  return form.changes.map(({ name, spec, old, value, problem }) => (
    <OldAndNew
      key={name}
      label={spec.label}
      old={spec.kind === 'json' ? undefined : describeValue(spec, old)}
      new={problem ? '?' : describeValue(spec, value)}
    />
  ));
}

/** A changed value, as in "Jobs at once 8 → 12". Without `old`, it only says that the value has changed. */
export function OldAndNew(props: {
  readonly label: string;
  readonly old: string | undefined;
  readonly new: string;
}) {
  return (
    <span class="was">
      {props.label} {props.old !== undefined && <span class="quiet">{props.old} →</span>}{' '}
      <b>{props.old === undefined ? 'changed' : props.new}</b>
    </span>
  );
}

/** A labelled input with its hint and its problem. With `options` it is a select, with `rows` a text area. */
export function Field(props: {
  readonly id: string;
  readonly label: ComponentChildren;
  readonly value: string;
  readonly onInput: (value: string) => void;
  readonly hint?: ComponentChildren;
  readonly problem?: string | undefined;
  /** Labels by value. */
  readonly options?: Readonly<Record<string, string>> | undefined;
  readonly rows?: number | undefined;
  /** More attributes of the input, such as `type`, `list` or `required`. */
  readonly input?: Readonly<Record<string, unknown>>;
}) {
  const { id, value, hint, problem, options, rows = 1 } = props;
  const shared = {
    id,
    class: 'input',
    'aria-invalid': Boolean(problem),
    'aria-describedby': problem || hint ? `${id}-note` : undefined,
    onInput: (event: Event) => props.onInput((event.target as HTMLInputElement).value),
    ...props.input,
  };
  return (
    <div class="field">
      <label for={id}>{props.label}</label>
      {options ? (
        <select {...shared}>{toOptions(options, value)}</select>
      ) : rows > 1 ? (
        <textarea {...shared} rows={rows} value={value} />
      ) : (
        <input autocomplete="off" {...shared} value={value} />
      )}
      {problem ? <ProblemLine id={`${id}-note`}>{problem}</ProblemLine> : null}
      {hint && !problem ? (
        <p class="hint" id={`${id}-note`}>
          {hint}
        </p>
      ) : null}
    </div>
  );
}

export function toOptions(labels: Readonly<Record<string, string>>, chosen: string) {
  return Object.entries(labels).map(([value, label]) => (
    <option key={value} value={value} selected={value === chosen}>
      {label}
    </option>
  ));
}

/** What is wrong with a field or a form. */
export function ProblemLine(props: {
  readonly id?: string;
  readonly children?: ComponentChildren;
}) {
  return (
    <p class="problem" id={props.id} role="alert">
      <Icon name="errors" />
      <span>{props.children}</span>
    </p>
  );
}

/** The values that an input with `list={id}` offers. */
export function Suggestions(props: { readonly id: string; readonly values: readonly string[] }) {
  const { id, values } = props;
  return (
    <datalist id={id}>
      {values.map((value) => (
        <option key={value}>{value}</option>
      ))}
    </datalist>
  );
}

/** A text area for JSON that shows a mistake while the person types. */
export function JsonField(props: Omit<ComponentProps<typeof Field>, 'options' | 'input'>) {
  const { id, value } = props;
  const problem = value.trim() === '' ? props.problem : readJson(value).problem;
  return (
    <div class="field">
      <label for={id}>{props.label}</label>
      <textarea
        class="input mono"
        id={id}
        name={id}
        rows={props.rows ?? 10}
        spellcheck={false}
        autocapitalize="off"
        aria-describedby={`${id}-problem`}
        aria-invalid={problem ? 'true' : 'false'}
        value={value}
        onInput={(event) => props.onInput(event.currentTarget.value)}
      />
      <p class="problem" id={`${id}-problem`} role="status">
        {problem && <Icon name="errors" />}
        {problem}
      </p>
    </div>
  );
}
