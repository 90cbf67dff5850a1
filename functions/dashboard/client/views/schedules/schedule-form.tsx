import cronstrue from 'cronstrue';
import { useLayoutEffect, useRef } from 'preact/hooks';

import { orOn, type ApiInput } from '../../../../../shared/client/connection.ts';
import { createIds } from '../../../../../shared/lib/web-ports.ts';
import type { ScheduleAnswer } from '../../../../../shared/schedules/schemas.ts';
import { cronProblem, zoneProblem } from '../../../../../shared/schedules/cron.ts';
import {
  ask,
  call,
  clock,
  go,
  may,
  mount,
  notify,
  overview,
  session,
} from '../../dashboard-state.ts';
import { getDraft } from '../../drafts.ts';
import { useChanges, useLoaded, useResource, type Loaded } from '../../hooks.ts';
import { Choice } from '../../parts/filters.tsx';
import {
  Field,
  FormChanges,
  FormFields,
  JsonField,
  ProblemLine,
  Suggestions,
  useForm,
  type Fields,
  type Form,
} from '../../parts/form.tsx';
import { runText, viewerZone } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { chooseQueue, JOB_FIELDS, JOB_OPTIONS, TypeField } from '../../parts/job-fields.tsx';
import { Button, Failure, Link, Loading, NeedsScope } from '../../parts/parts.tsx';
import { isRejected, Problem } from '../../problem.ts';
import { jobPath, pathTo } from '../../router.ts';

interface Props {
  /** The schedule to edit, or undefined when creating a schedule. */
  readonly schedule?: ScheduleAnswer | undefined;
  readonly changed: () => void;
  /** Whether someone has deleted the schedule. Its form stays, with what the user has typed. */
  readonly isGone?: boolean;
}

export function EditSchedule({ name, changed }: Props & { readonly name: string }) {
  const { value, error, reload } = useLoaded('getSchedule', { name });
  useChanges(({ events }) => {
    if (events.some(({ type }) => type.startsWith('schedule_'))) reload();
  });
  if (value)
    return <ScheduleForm schedule={value} changed={changed} isGone={isRejected(error, 404)} />;
  return (
    <div class="edit">
      {error === undefined ? <Loading /> : <Failure error={error} retry={reload} />}
    </div>
  );
}

export function ScheduleForm({ schedule, changed, isGone }: Props) {
  const known = useLoaded('listJobTypes', {}).value?.types ?? [];
  const form: Form = useForm(schedule ? SCHEDULE_FIELDS : { ...NAME_FIELD, ...SCHEDULE_FIELDS }, {
    prefix: 'schedule-',
    // A new schedule may get the name of a deleted one.
    subject: schedule && [schedule.name, schedule.created_at],
    saved: schedule,
    initial: { cron: '30 7 * * *', time_zone: viewerZone(), payload: {} },
    async send(edits) {
      const values = {
        ...edits,
        ...(('type' in edits || 'queue' in edits) && {
          queue: chooseQueue(known, form.text('type'), form.text('queue')),
        }),
      };
      const name = schedule?.name ?? form.text('name').trim();
      const hasEdits = Object.keys(values).length > 0;
      if (!schedule) await create(name, { payload: null, ...values });
      else if (hasEdits) await call('editSchedule', { ...values, name });
      notify(hasEdits ? `${name} saved.` : 'Nothing was changed.');
      go(pathTo('schedules'));
      document.querySelector('h1')?.focus();
      changed();
    },
  });
  const { problem, submit } = form;
  return (
    <form class="edit drawer" aria-labelledby="edit-title" onSubmit={submit}>
      <FormHead schedule={schedule} changed={changed} />
      {isGone && (
        <p class="note watch" role="alert">
          This schedule has been deleted, so it cannot be saved.
        </p>
      )}
      {schedule?.from_code && (
        <p class="note">
          This schedule comes from the app's code. Your changes to its time, type and queue last
          until the definition in the code changes. If you delete the schedule, it is recreated when
          the app starts, so pause it instead.
        </p>
      )}
      {!schedule && (
        <Field
          {...form.field('name', { required: true, placeholder: 'For example: daily-export' })}
        />
      )}
      <ScheduleFields form={form} isPaused={Boolean(schedule?.paused)} />
      {schedule && form.changes.length > 0 && (
        <p class="said">
          <FormChanges form={form} />
        </p>
      )}
      <NeedsScope to="change this" />
      {may('operate') && (
        <div class="send">
          {problem && <ProblemLine>{problem}</ProblemLine>}
          <button type="submit" class="button primary">
            {schedule ? 'Save' : 'Create schedule'}
          </button>
          <Link to={pathTo('schedules')} class="button plain" onLeave={form.reset}>
            Cancel
          </Link>
          {schedule && (
            <Button
              class="plain"
              onClick={() =>
                askDelete(schedule, () => {
                  form.reset();
                  changed();
                })
              }
            >
              Delete…
            </Button>
          )}
        </div>
      )}
    </form>
  );
}

/** Creates a schedule. Checks that the name is free first, because the PUT request would overwrite an existing schedule. */
async function create(name: string, request: object): Promise<void> {
  const other = await orOn('not_found', undefined, call('getSchedule', { name }));
  // After a lost response, the schedule that we find is the one that the user is creating.
  const unanswered = getDraft<true>('new schedule', name);
  if (other && !(unanswered.peek() && other.created_by === session.actor))
    throw new Problem(`${name} already exists. Choose another name.`, 'name');
  unanswered.set(true);
  await call('putSchedule', { ...request, name } as ApiInput<'putSchedule'>);
  unanswered.set(undefined);
}

function FormHead({ schedule, changed }: Props) {
  const title = useRef<HTMLHeadingElement>(null);
  useLayoutEffect(() => title.current?.focus(), []);
  const verb = schedule?.paused ? 'Resume' : 'Pause';
  return (
    <div class="section-head">
      <Link to={pathTo('schedules')} class="button plain square back" label="Back to all schedules">
        <Icon name="back" />
      </Link>
      <h2 id="edit-title" tabindex={-1} ref={title}>
        {schedule?.name ?? 'New schedule'}
      </h2>
      {schedule && (
        <div class="end">
          {may('operate') && may('enqueue') && (
            <Button class="plain little" onClick={() => askRun(schedule)}>
              <Icon name="play" />
              Run now
            </Button>
          )}
          {may('operate') && (
            <Button
              class="plain little"
              label={`${verb} ${schedule.name}`}
              onClick={() => askSwitch(schedule, changed)}
            >
              <Icon name={schedule.paused ? 'play' : 'pause'} />
              {verb}
            </Button>
          )}
        </div>
      )}
    </div>
  );
}

function askSwitch({ name, type, paused }: ScheduleAnswer, done: () => void): void {
  ask({
    title: `${paused ? 'Resume' : 'Pause'} ${name}?`,
    subject: name,
    effect: paused
      ? `The schedule will add ${type} jobs again. Runs missed during the pause are skipped.`
      : 'The schedule will not add jobs until you resume it. Jobs that it has already added will still run.',
    confirm: paused ? 'Resume the schedule' : 'Pause the schedule',
    async run() {
      await call(paused ? 'resumeSchedule' : 'pauseSchedule', { name });
      done();
      return `${name} ${paused ? 'resumed' : 'paused'}.`;
    },
  });
}

function askRun(schedule: ScheduleAnswer): void {
  // Choose the id only once, so that a retry after a lost response can't add a second job.
  const id = createIds({ now: () => clock.peek() }).uuidv7();
  ask({
    title: `Run ${schedule.name} now?`,
    subject: schedule.name,
    effect: `This adds one ${schedule.type} job with the saved payload, even if an earlier one is still running. Scheduled runs are not affected.`,
    confirm: 'Add the job',
    async run() {
      const job = await call('runSchedule', { name: schedule.name, id });
      go(jobPath(job.id));
      return job.id === id ? 'Job added.' : 'This job has the same dedup key, so no job was added.';
    },
  });
}

function askDelete({ name }: ScheduleAnswer, done: () => void): void {
  ask({
    title: `Delete ${name}?`,
    subject: name,
    effect: 'You cannot undo this. Jobs that it has already added will still run.',
    confirm: 'Delete the schedule',
    danger: true,
    async run() {
      await call('deleteSchedule', { name });
      go(pathTo('schedules'), 'replace');
      done();
      return `${name} deleted.`;
    },
  });
}

const NAME_FIELD: Fields = { name: { label: 'Name', required: true } };

/** With a unique key, a schedule would run only once. */
const { unique_key: _, ...OPTIONS } = JOB_OPTIONS;

const MORE_FIELDS: Fields = {
  overlap: {
    label: 'If the last job is still running',
    options: { allow: 'Run anyway', skip: 'Skip this run' },
  },
  missed: {
    label: 'Missed runs',
    options: { latest: 'Run the latest', all: 'Run all', skip: 'Skip them' },
  },
  missed_limit: { label: 'Maximum catch-up runs', kind: 'number' },
  ...OPTIONS,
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

function ScheduleFields({ form, isPaused }: { readonly form: Form; readonly isPaused: boolean }) {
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
      <Preview cron={form.text('cron')} timeZone={form.text('time_zone')} isPaused={isPaused} />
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

function Preview(props: {
  readonly cron: string;
  readonly timeZone: string;
  readonly isPaused: boolean;
}) {
  const { cron, timeZone, isPaused } = props;
  const runs = useRuns([{ cron, time_zone: timeZone }]).value?.[0];
  const inCron = cronProblem(cron) ?? (runs?.length === 0 ? 'has no more runs' : undefined);
  const inZone = zoneProblem(timeZone);
  return (
    <div class="said">
      <p aria-live="polite">
        {!inZone && !inCron ? (
          <>
            <b>{cronWords(cron)}</b>
            {timeZone !== viewerZone() && ` (${timeZone})`}
          </>
        ) : inZone ? (
          `The time zone ${inZone}.`
        ) : (
          `The cron expression ${inCron}.`
        )}
      </p>
      {isPaused && <p>Paused. It does not run until you resume it.</p>}
      <ol aria-label="Next runs">
        {(isPaused ? [] : runs)?.map((run) => (
          <li key={run}>{runText(run, timeZone)}</li>
        ))}
      </ol>
    </div>
  );
}

/** Describes a cron expression: "30 7 * * 1" → "Every Monday at 07:30". Falls back to the expression itself. */
export function cronWords(cron: string): string {
  try {
    return cronstrue
      .toString(cron, { use24HourTimeFormat: true })
      .replace(/^At ([\d:]+)$/, 'Every day at $1')
      .replace(/^At ([\d:]+), only on (\w+day)$/, 'Every $2 at $1');
  } catch {
    return cron;
  }
}

/**
 * Loads each schedule's next five run times in epoch milliseconds, or with `week`, at most one per
 * hour for seven days. A list is empty if its cron expression or time zone is invalid.
 *
 * @param week the hour in which the week begins. It loads again when that changes
 */
export function useRuns(
  schedules: readonly Pick<ScheduleAnswer, 'cron' | 'time_zone'>[],
  week?: string,
): Loaded<number[][]> {
  const keys = schedules.map(({ cron, time_zone }) =>
    (cronProblem(cron) ?? zoneProblem(time_zone))
      ? ''
      : String(new URLSearchParams({ cron, time_zone })),
  );
  return useResource([keys, week], {
    async load(signal) {
      const wanted = [...new Set(keys)].filter(Boolean);
      if (wanted.length === 0) return keys.map(() => []);
      const query = [...wanted, ...(week ? [`week=${week}`] : [])].join('&');
      const response = await fetch(`${mount.dashboard}/schedule-runs?${query}`, { signal });
      if (!response.ok) throw new Problem('The run times could not be loaded.');
      const runs = (await response.json()) as number[][];
      return keys.map((key) => runs[wanted.indexOf(key)] ?? []);
    },
  });
}
