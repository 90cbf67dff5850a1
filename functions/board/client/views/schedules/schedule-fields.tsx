import { cronProblem, zoneProblem } from '../../../../../shared/schedules/slots.ts';
import { useBoard } from '../../hooks.ts';
import { dayText, minuteText, viewerZone } from '../../parts/calendar.ts';
import { Choice } from '../../parts/choice.tsx';
import { Field, JsonField, Suggestions } from '../../parts/field.tsx';
import { FormFields, type Fields, type Form } from '../../parts/form.tsx';
import { JOB_FIELDS, JOB_OPTIONS } from '../../parts/job-options.ts';
import { cronWords, nextRuns } from './timetable.ts';
import { TypeField } from '../../parts/type-field.tsx';

const MORE_FIELDS: Fields = {
  overlap: {
    label: 'If the last job still runs',
    options: { allow: 'Run anyway', skip: 'Skip this run' },
  },
  missed: {
    label: 'Missed runs',
    options: { latest: 'Run the latest', all: 'Run all', skip: 'Skip them' },
  },
  missed_limit: { label: 'Most runs to catch up', kind: 'number' },
  ...JOB_OPTIONS,
};

export const SCHEDULE_FIELDS: Fields = {
  cron: { label: 'When', words: cronWords },
  time_zone: { label: 'Time zone' },
  ...JOB_FIELDS,
  ...MORE_FIELDS,
};

const PRESETS = {
  '0 * * * *': 'Hourly',
  '30 7 * * *': 'Daily',
  '30 7 * * 1-5': 'Weekdays',
  '30 7 * * 1': 'Weekly',
};

export function ScheduleFields({ form }: { readonly form: Form }) {
  const { may, overview } = useBoard();
  const disabled = !may('operate');
  const { field } = form;
  const code = { class: 'input mono', required: true };
  return (
    <fieldset class="schedule-fields" disabled={disabled}>
      <Field {...field('cron', code)} hint="Minute, hour, day, month, weekday" />
      {!disabled && (
        <Choice
          label="Common times"
          class="presets"
          options={PRESETS}
          value={form.text('cron')}
          onChange={(cron) => form.set('cron', cron)}
        />
      )}
      <Preview cron={form.text('cron')} timeZone={form.text('time_zone')} />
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
          <FormFields form={form} fields={MORE_FIELDS} />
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
