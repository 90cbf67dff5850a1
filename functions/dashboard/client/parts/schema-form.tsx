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
  toJsonText,
  toKey,
  USES_JSON,
  WHOLE,
  type Path,
  type Refusal,
  type Shape,
  type Texts,
} from './schema-values.ts';

interface Form {
  /** The prefix of the inputs' element ids. */
  readonly prefix: string;
  readonly texts: Texts;
  readonly refusal: Refusal | undefined;
  readonly onInput: (key: string, text: string) => void;
  readonly isDisabled?: boolean;
}

/** The JSON that the fields last gave. It is replaced, unless the person has edited it. */
const JSON_OF_FIELDS = 'json of fields';

export function SchemaForm(props: Form & { readonly schema: JsonObject }) {
  const { schema, ...form } = props;
  const name = typeof schema['title'] === 'string' ? schema['title'] : 'Result';
  const { texts, refusal, onInput } = form;
  const usesJson = Boolean(texts[USES_JSON]);
  useLayoutEffect(() => {
    const [wrong] = Object.keys(refusal?.fields ?? {});
    if (wrong) document.getElementById(toId(form, wrong))?.focus();
  }, [JSON.stringify(refusal)]);
  const shape = getShape(schema);
  if (shape.kind === 'choice' && !shape.isNullable && !usesJson)
    return <Choices form={form} values={shape.values} name={name} />;
  const toggleJson = (): void => {
    if (!usesJson && (!texts[JSON_TEXT] || texts[JSON_TEXT] === texts[JSON_OF_FIELDS]))
      for (const key of [JSON_TEXT, JSON_OF_FIELDS]) onInput(key, toJsonText(schema, texts));
    onInput(USES_JSON, usesJson ? '' : 'yes');
  };
  // A single input has the name as its own label.
  const isGroup = !usesJson && (shape.kind === 'object' || shape.kind === 'list');
  return (
    <fieldset
      class="schema-fields"
      aria-label={isGroup ? name : undefined}
      disabled={form.isDisabled}
    >
      {usesJson ? (
        <>
          <JsonField {...toProps(form, JSON_TEXT)} label={`${name} as JSON`} rows={6} />
          {shape.kind !== 'text' && (
            <details class="fold">
              <summary>The schema</summary>
              <JsonTree value={schema} />
            </details>
          )}
        </>
      ) : (
        <Value form={form} schema={schema} path={[]} name={name} isRequired />
      )}
      <label class="option">
        <input type="checkbox" class="check" checked={usesJson} onChange={toggleJson} />
        Write it as JSON instead
      </label>
    </fieldset>
  );
}

/** If a choice is the whole answer, all of its options are in view. */
function Choices(props: {
  readonly form: Form;
  readonly values: readonly JsonValue[];
  readonly name: string;
}) {
  const { form, values, name } = props;
  const { id, value: chosen, problem, onInput } = toProps(form, WHOLE);
  return (
    <>
      <fieldset class="answers" disabled={form.isDisabled}>
        <legend class="unseen">{name}</legend>
        {values.map((value, at) => (
          <label key={at}>
            <input
              type="radio"
              id={at === 0 ? id : undefined}
              name={id}
              checked={JSON.stringify(value) === chosen}
              onChange={() => onInput(JSON.stringify(value))}
            />
            <b>{describeChoice(value)}</b>
          </label>
        ))}
      </fieldset>
      {problem && <ProblemLine>{problem}</ProblemLine>}
    </>
  );
}

function toId({ prefix }: Form, key: string): string {
  return prefix + encodeURIComponent(key);
}

function toProps(form: Form, key: string) {
  const { texts, refusal } = form;
  const isEdited = (refusal?.texts ?? texts)[key] !== texts[key];
  return {
    id: toId(form, key),
    value: form.texts[key] ?? '',
    problem: isEdited ? undefined : refusal?.fields[key],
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
    return <Field {...props} label={label} hint={hint} {...toInput(shape, path)} />;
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

function toInput(shape: Shape, path: Path) {
  if (shape.kind === 'choice') {
    const options = shape.values.map((value) => [JSON.stringify(value), describeChoice(value)]);
    return { options: [['', 'Choose …'], ...options] as [string, string][] };
  }
  if (shape.kind === 'number') return { input: { inputmode: 'decimal' } };
  if (shape.kind === 'text') return { rows: shape.schema['format'] ? 1 : path.length > 0 ? 2 : 4 };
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
