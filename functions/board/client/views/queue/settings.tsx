import { useState } from 'preact/hooks';

import type { QueueDocument } from '../../../../../shared/queues/schemas.ts';
import { useBoard } from '../../hooks.ts';
import { ProblemLine } from '../../parts/field.tsx';
import { plural } from '../../parts/format.ts';
import { OldAndNew } from '../../parts/old-and-new.tsx';
import { Button } from '../../parts/parts.tsx';
import { useSubmit } from '../../parts/use-submit.ts';
import { describe } from '../../problem.ts';
import {
  inputText,
  labelWithUnit,
  parseSetting,
  ruleOf,
  SETTINGS,
  settingText,
  type SettingName,
} from './setting-fields.ts';

const NAMES = Object.keys(SETTINGS) as SettingName[];
/** The others are behind "More settings". */
const COMMON_SETTINGS = 7;

/** The settings of a queue. It sends only what the person has changed, so a colleague's other changes stay. */
export function Settings({
  queue,
  onSaved,
}: {
  readonly queue: QueueDocument;
  readonly onSaved: () => void;
}) {
  const { call, notify } = useBoard();
  const [typed, setTyped] = useState<Partial<Record<SettingName, string>>>({});
  const [problem, setProblem] = useState('');
  const textOf = (name: SettingName): string =>
    typed[name] ?? inputText(SETTINGS[name], queue[name]);
  const changes = NAMES.map((name) => ({
    name,
    setting: SETTINGS[name],
    value: parseSetting(SETTINGS[name], textOf(name)),
  })).filter(({ name, value }) => value !== queue[name]);
  const reset = (): void => {
    setTyped({});
    setProblem('');
    document.getElementById('settings-title')?.focus({ preventScroll: true }); // the buttons disappear
  };
  const { submit } = useSubmit(async () => {
    if (changes.length === 0) return;
    const wrong = changes.find(({ value }) => value === undefined);
    if (wrong) {
      setProblem(`${wrong.setting.label}: ${ruleOf(wrong.setting)}`);
      document.getElementById(wrong.name)?.focus();
      return;
    }
    try {
      await call('putQueue', {
        ...Object.fromEntries(changes.map(({ name, value }) => [name, value])),
        queue: queue.name,
      });
      notify(`${queue.name} saved. The change is in History.`);
      onSaved();
      reset();
    } catch (error) {
      // The server names a setting as the API does.
      setProblem(
        changes.reduce(
          (text, { name, setting }) => text.replace(name, labelWithUnit(setting)),
          describe(error).what,
        ),
      );
    }
  });
  const rows = NAMES.map((name) => (
    <Row
      key={name}
      name={name}
      queue={queue}
      text={textOf(name)}
      onInput={(text) => {
        setTyped((was) => ({ ...was, [name]: text }));
        setProblem('');
      }}
    />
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
            {changes.map(({ name, setting, value }) => (
              <OldAndNew
                key={name}
                label={setting.label}
                old={settingText(setting, queue[name])}
                new={value === undefined ? '?' : settingText(setting, value)}
              />
            ))}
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
  readonly name: SettingName;
  readonly queue: QueueDocument;
  readonly text: string;
  readonly onInput: (text: string) => void;
}) {
  const { name, text } = props;
  const setting = SETTINGS[name];
  const { label, hint, options } = setting;
  if (!useBoard().may('operate'))
    return (
      <li>
        <span>{label}</span>
        <span>{settingText(setting, props.queue[name])}</span>
      </li>
    );
  const shared = {
    id: name,
    class: setting.isText ? 'input wide' : 'input',
    value: text,
    'aria-invalid': parseSetting(setting, text) === undefined,
    onInput: (event: Event) => props.onInput((event.target as HTMLInputElement).value),
  };
  return (
    <li>
      <label for={name}>{label}</label>
      {options ? (
        <select {...shared}>
          {Object.entries(options).map(([value, word]) => (
            <option key={value} value={value} selected={value === text}>
              {word}
            </option>
          ))}
        </select>
      ) : (
        <input {...shared} placeholder={setting.none} autocomplete="off" />
      )}
      {hint && <small>{hint}</small>}
    </li>
  );
}
