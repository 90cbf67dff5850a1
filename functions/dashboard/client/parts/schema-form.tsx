/** The fields of a result, built from its JSON Schema. `schema-values.ts` reads them. */
import { useLayoutEffect } from 'preact/hooks';

import type { JsonObject, JsonValue } from '../../../../shared/lib/json.ts';
import { Field, JsonField, ProblemLine } from './form.tsx';
import { jsonText, sentence, viewerZone } from './format.ts';
import { JsonTree } from './json-tree.tsx';
import { Button } from './parts.tsx';
import {
  getItems,
  getShape,
  JSON_TEXT,
  toKey,
  USES_JSON,
  type Path,
  type Shape,
  type Texts,
} from './schema-values.ts';

interface Form {
  /** The prefix of the inputs' element ids. */
  readonly prefix: string;
  readonly texts: Texts;
  /** What is wrong with each field, by its key. */
  readonly problems: Texts;
  readonly onInput: (key: string, text: string) => void;
  readonly isDisabled?: boolean;
}

export function SchemaForm({ schema, ...form }: Form & { readonly schema: JsonObject }) {
  const usesJson = Boolean(form.texts[USES_JSON]);
  const [wrong] = Object.keys(form.problems);
  useLayoutEffect(() => {
    if (wrong) document.getElementById(toId(form, wrong))?.focus();
  }, [wrong]);
  return (
    <fieldset class="schema-fields" aria-label="Result" disabled={form.isDisabled}>
      {usesJson ? (
        <>
          <JsonField {...toProps(form, JSON_TEXT)} label="Result as JSON" rows={6} />
          <details class="fold">
            <summary>The result’s schema</summary>
            <JsonTree value={schema} />
          </details>
        </>
      ) : (
        <Value form={form} schema={schema} path={[]} name="Result" isRequired />
      )}
      <label class="option">
        <input
          type="checkbox"
          class="check"
          checked={usesJson}
          onChange={() => form.onInput(USES_JSON, usesJson ? '' : 'yes')}
        />
        Write it as JSON instead
      </label>
    </fieldset>
  );
}

function toId({ prefix }: Form, key: string): string {
  return prefix + encodeURIComponent(key);
}

function toProps(form: Form, key: string) {
  return {
    id: toId(form, key),
    value: form.texts[key] ?? '',
    problem: form.problems[key],
    onInput: (text: string) => form.onInput(key, text),
  };
}

interface ValueProps {
  readonly form: Form;
  readonly schema: JsonValue | undefined;
  readonly path: Path;
  readonly name: string;
  readonly isRequired: boolean;
}

function Value({ form, schema, path, name, isRequired }: ValueProps) {
  const shape = getShape(schema);
  const { title, description } = shape.schema;
  const text = typeof title === 'string' ? title : name;
  const isOptional = !isRequired || shape.isNullable;
  const label = (
    <>
      {text}
      {isOptional && <span class="quiet"> (optional)</span>}
    </>
  );
  const own = typeof description === 'string' ? description : '';
  const props = toProps(form, toKey(path));
  if (shape.kind === 'json') return <JsonField {...props} label={<>{label} as JSON</>} rows={3} />;
  if (shape.kind !== 'object' && shape.kind !== 'list') {
    const hint = [own, ...describeInput(shape)].filter(Boolean).join(' ');
    return <Field {...props} label={label} hint={hint} {...toInput(shape)} />;
  }
  const parts =
    shape.kind === 'list' ? (
      <Items form={form} schema={shape.item} path={path} name={text} isRequired />
    ) : (
      Object.entries(shape.fields).map(([field, inner]) => (
        <Value
          key={field}
          form={form}
          schema={inner}
          path={[...path, field]}
          name={sentence(
            field.replaceAll(/(?<=[a-z])[A-Z](?=[a-z])/g, (c) => ` ${c.toLowerCase()}`),
          )}
          isRequired={shape.required.includes(field)}
        />
      ))
    );
  const content = (
    <>
      {own && <p class="hint">{own}</p>}
      {parts}
      {props.problem && <ProblemLine>{props.problem}</ProblemLine>}
    </>
  );
  if (path.length === 0) return content;
  return (
    <fieldset class="schema-fields">
      <legend>{label}</legend>
      {content}
    </fieldset>
  );
}

function Items({ form, schema, path, name }: ValueProps) {
  const key = toKey(path);
  const items = getItems(form.texts, path);
  // A new item must not get the key of a removed one, whose texts are still there.
  const nextKey = `next ${key}`;
  const next = form.texts[nextKey] ?? '0';
  const add = (): void => {
    form.onInput(nextKey, String(Number(next) + 1));
    form.onInput(key, [...items, next].join());
  };
  return (
    <>
      {items.flatMap((item, at) => [
        <Value
          key={item}
          form={form}
          schema={schema}
          path={[...path, item]}
          name={`${name} ${at + 1}`}
          isRequired
        />,
        <Button
          key={`remove ${item}`}
          class="little plain"
          label={`Remove ${name} ${at + 1}`}
          onClick={() => form.onInput(key, items.filter((other) => other !== item).join())}
        >
          Remove
        </Button>,
      ])}
      <Button class="little" onClick={add}>
        Add to {name}
      </Button>
    </>
  );
}

function toInput(shape: Shape) {
  if (shape.kind === 'choice') {
    const options = shape.values.map((value) => [JSON.stringify(value), describeChoice(value)]);
    return { options: [['', 'Choose …'], ...options] as [string, string][] };
  }
  if (shape.kind === 'number') return { input: { inputmode: 'decimal' } };
  if (shape.kind === 'text') return { rows: shape.schema['format'] ? 1 : 2 };
  return { input: { type: shape.kind === 'date' ? 'date' : 'datetime-local' } };
}

function describeChoice(value: JsonValue): string {
  if (typeof value === 'boolean') return value ? 'Yes' : 'No';
  return typeof value === 'string' ? value : jsonText(value);
}

function describeInput({ kind, schema }: Shape): string[] {
  return [
    kind === 'time' ? `In your time zone, ${viewerZone()}.` : '',
    schema['default'] === undefined ? '' : `Default: ${describeChoice(schema['default'])}.`,
  ];
}
