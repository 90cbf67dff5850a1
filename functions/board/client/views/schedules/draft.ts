/** The settings of a schedule, as the texts in its form. */
import type { ApiInput } from '../../../../../shared/client/connection.ts';
import type { ScheduleAnswer } from '../../../../../shared/schedules/api.ts';
import { NUMBER_FIELDS, PRIORITY_NAMES } from '../../parts/job-options.ts';
import { jsonText, readJson } from '../../parts/json-text.ts';
import { Problem } from '../../problem.ts';
import { cronWords } from './timetable.ts';

export interface Setting {
  readonly label: string;
  readonly kind?: 'number' | 'json' | 'list';
  readonly options?: Readonly<Record<string, string>>;
}

const JOB_OPTIONS = {
  priority: { label: 'Priority', options: PRIORITY_NAMES },
  ...NUMBER_FIELDS,
  ordering_key: { label: 'Ordering key' },
  dedup_key: { label: 'Dedup key' },
  on_duplicate: {
    label: 'If the key is taken',
    options: { '': 'Default', return: 'Keep the other job', replace: 'Replace the other job' },
  },
  tags: { label: 'Tags, one per line', kind: 'list' },
  headers: { label: 'Headers, as JSON', kind: 'json' },
} satisfies Record<string, Setting>;

export const MORE_SETTINGS = {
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
} satisfies Record<string, Setting>;

export type SettingName =
  'cron' | 'time_zone' | 'queue' | 'type' | 'payload' | keyof typeof MORE_SETTINGS;
export type Draft = Readonly<Partial<Record<SettingName, string>>>;

export const SCHEDULE_SETTINGS: Readonly<Record<SettingName, Setting>> = {
  cron: { label: 'When' },
  time_zone: { label: 'Time zone' },
  queue: { label: 'Queue' },
  type: { label: 'Job type' },
  payload: { label: 'Payload', kind: 'json' },
  ...MORE_SETTINGS,
};

export function textOf(schedule: ScheduleAnswer, name: SettingName): string {
  const value = schedule[name];
  if (name === 'payload') return jsonText(value);
  if (value === null) return '';
  if (Array.isArray(value)) return value.join('\n');
  return typeof value === 'string' ? value : JSON.stringify(value);
}

export function settingWords(name: SettingName, text: string): string {
  return name === 'cron'
    ? cronWords(text)
    : (SCHEDULE_SETTINGS[name].options?.[text] ?? (text || 'Default'));
}

/** The request for these texts. An empty field restores the default. Throws a `Problem` for invalid JSON. */
export function requestOf(texts: readonly (readonly [SettingName, string])[]): object {
  return Object.fromEntries(texts.map(([name, text]) => [name, valueOf(name, text.trim())]));
}

function valueOf(name: SettingName, text: string): unknown {
  const { label, kind } = SCHEDULE_SETTINGS[name];
  if (text === '' && name !== 'payload') return null;
  if (kind === 'number') return Number(text);
  if (kind === 'list') return text.split('\n').filter(Boolean);
  if (kind !== 'json') return text;
  const { value, problem } = readJson(text);
  if (problem) throw new Problem(`${label}: ${problem}`);
  return value;
}

/** The job that the schedule would add at this time. */
export function jobOf(schedule: ScheduleAnswer, atMs: number): ApiInput<'enqueueJob'> {
  const { name, queue, type, payload } = schedule;
  const options = Object.entries(schedule).filter(
    ([key, value]) => key in JOB_OPTIONS && value !== null,
  );
  const headers = { ...schedule.headers, schedule: name, slot_at: new Date(atMs).toISOString() };
  return { ...Object.fromEntries(options), queue, type, payload, headers };
}
