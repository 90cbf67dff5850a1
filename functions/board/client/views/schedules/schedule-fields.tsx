import { cronProblem, zoneProblem } from '../../../../../shared/schedules/slots.ts';
import { useBoard } from '../../hooks.ts';
import { dayText, minuteText, viewerZone } from '../../parts/calendar.ts';
import { Choice } from '../../parts/choice.tsx';
import { Field, Suggestions } from '../../parts/field.tsx';
import { JsonField } from '../../parts/json-field.tsx';
import { MORE_SETTINGS, SCHEDULE_SETTINGS, type SettingName } from './draft.ts';
import { cronWords, nextRuns } from './timetable.ts';
import { TypeField } from '../../parts/type-field.tsx';

const PRESETS = {
  '0 * * * *': 'Hourly',
  '30 7 * * *': 'Daily',
  '30 7 * * 1-5': 'Weekdays',
  '30 7 * * 1': 'Weekly',
};

export function ScheduleFields(props: {
  readonly text: (name: SettingName) => string;
  readonly edit: (name: SettingName, text: string) => void;
}) {
  const { may, overview } = useBoard();
  const disabled = !may('operate');
  const field = (name: SettingName, input: object = {}) => {
    const { label, options, kind } = SCHEDULE_SETTINGS[name];
    return {
      id: `schedule-${name}`,
      label,
      options,
      rows: kind === 'list' ? 3 : 1,
      value: props.text(name),
      onInput: (text: string) => props.edit(name, text),
      input: { spellcheck: false, ...(kind === 'number' && { type: 'number' }), ...input },
    };
  };
  const code = { class: 'input mono', required: true };
  return (
    <fieldset class="schedule-fields" disabled={disabled}>
      <Field {...field('cron', code)} hint="Minute, hour, day, month, weekday" />
      {!disabled && (
        <Choice
          label="Common times"
          class="presets"
          options={PRESETS}
          value={props.text('cron')}
          onChange={(cron) => props.edit('cron', cron)}
        />
      )}
      <Preview cron={props.text('cron')} timeZone={props.text('time_zone')} />
      <div class="pair">
        <Field {...field('time_zone', { list: 'zones', required: true })} />
        <Field {...field('queue', { list: 'queues' })} />
      </div>
      <Suggestions id="zones" values={Intl.supportedValuesOf('timeZone')} />
      <Suggestions id="queues" values={overview.peek()?.queues.map(({ name }) => name) ?? []} />
      <TypeField {...field('type', code)} />
      <JsonField {...field('payload')} rows={4} />
      <details class="fold">
        <summary>More options</summary>
        <div class="pair">
          {(Object.keys(MORE_SETTINGS) as SettingName[]).map((name) => (
            <Field key={name} {...field(name)} />
          ))}
        </div>
      </details>
    </fieldset>
  );
}

function Preview({ cron, timeZone }: { readonly cron: string; readonly timeZone: string }) {
  const runs = nextRuns({ cron, time_zone: timeZone }, useBoard().clock.peek(), { count: 5 });
  const inZone = zoneProblem(timeZone);
  return (
    <div class="said">
      <p aria-live="polite">
        {runs.length > 0 ? (
          <>
            <b>{cronWords(cron)}</b>
            {timeZone !== viewerZone() && ` (${timeZone})`}
          </>
        ) : inZone ? (
          `The time zone ${inZone}.`
        ) : (
          `The timetable ${cronProblem(cron) ?? 'has no more runs'}.`
        )}
      </p>
      <ol aria-label="Next runs">
        {runs.map((run) => (
          <li key={run}>
            <span>{dayText(run, timeZone)}</span> {minuteText(run, timeZone)}
          </li>
        ))}
      </ol>
    </div>
  );
}
