/** The settings of a queue as people read and type them. */
import type { QueueSettings } from '../../../../../shared/queues/schemas.ts';

export type SettingName = keyof QueueSettings;
type Value = string | number | null;

export interface Setting {
  readonly label: string;
  readonly hint?: string;
  /** For a duration: the milliseconds in one unit of the API's number. */
  readonly unitMs?: number;
  /** What an empty field means. Without it, the field is required. */
  readonly none?: string;
  readonly options?: Readonly<Record<string, string>>;
  readonly isText?: boolean;
}

const UNITS = { d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000, ms: 1 };

/** The settings that people change most often come first. */
export const SETTINGS: Readonly<Record<SettingName, Setting>> = {
  concurrency_limit: { label: 'Jobs at once', hint: 'All workers together', none: 'no limit' },
  rate_limit: { label: 'Starts per interval', none: 'no limit' },
  rate_interval_ms: { label: 'Interval', unitMs: 1 },
  max_attempts: { label: 'Attempts', hint: 'For jobs that are added from now on' },
  backoff_base_ms: { label: 'First retry within', hint: 'Then longer each time', unitMs: 1 },
  lease_seconds: { label: 'Lease', hint: 'A worker must report this often', unitMs: UNITS.s },
  retention_days: { label: 'Keep finished jobs for', unitMs: UNITS.d },
  max_run_seconds: { label: 'Longest attempt', unitMs: UNITS.s },
  max_unknown_attempts: { label: 'Attempts for unclassified errors', none: 'the same' },
  backoff_cap_ms: { label: 'Longest wait for a retry', unitMs: 1 },
  retry_budget_seconds: { label: 'Stop retrying after', unitMs: UNITS.s },
  on_exhausted: {
    label: 'A job that keeps failing',
    options: { dead: 'is dead', escalate: 'needs a person' },
  },
  escalate_after: { label: 'Failures until it needs a person' },
  key_concurrency: { label: 'Open jobs per ordering key', hint: '1 keeps strict order' },
  key_rate_limit: { label: 'Starts per key and interval', none: 'no limit' },
  key_rate_interval_ms: { label: 'Interval per key', unitMs: 1 },
  on_dead: {
    label: 'After a dead job, the key’s next job',
    options: { block: 'waits', continue: 'runs' },
  },
  weight: { label: 'Weight', hint: 'A higher weight gets more turns' },
  max_snoozes: { label: 'Snoozes per job' },
  delivery: { label: 'Delivery', options: { handler: 'handler', pull: 'pull', push: 'push' } },
  target_url: { label: 'URL for push', none: 'none', isText: true },
};

/** A value for an input. A duration gets the largest unit in which it is exact. */
export function inputText({ unitMs }: Setting, value: Value): string {
  if (unitMs === undefined || typeof value !== 'number') return String(value ?? '');
  const ms = value * unitMs;
  const [unit, size] = Object.entries(UNITS).find(([, each]) => ms >= each && ms % each === 0) ?? [
    's',
    1,
  ];
  return `${ms / size} ${unit}`;
}

export function settingText(setting: Setting, value: Value): string {
  if (value === null) return setting.none ?? '–';
  return setting.options?.[value] ?? inputText(setting, value);
}

/** The value for the API, or undefined if the text is not one. The server checks the range. */
export function parseSetting(setting: Setting, input: string): Value | undefined {
  const text = input.trim();
  if (text === '') return setting.none === undefined ? undefined : null;
  if (setting.options || setting.isText) return text;
  if (setting.unitMs === undefined) return /^\d{1,15}$/.test(text) ? Number(text) : undefined;
  const [, amount, unit] = /^(\d+(?:\.\d+)?) *(d|h|min|s|ms)$/.exec(text) ?? [];
  const value = Math.round(Number(amount) * UNITS[unit as keyof typeof UNITS]) / setting.unitMs;
  return Number.isInteger(value) ? value : undefined;
}

/** What to say when `parseSetting` refuses a text. */
export function ruleOf({ unitMs }: Setting): string {
  if (unitMs === undefined) return 'Enter a whole number.';
  return unitMs === UNITS.d
    ? 'Enter whole days, such as 30 d.'
    : 'Enter a time, such as 30 s, 5 min or 2 h.';
}

/** For messages of the server, whose numbers are in the unit of the API. */
export function labelWithUnit({ label, unitMs }: Setting): string {
  const unit = Object.entries(UNITS).find(([, size]) => size === unitMs);
  return unit ? `${label} (in ${unit[0]})` : label;
}
