/** The form of a new job, and the request that it makes. */
import type { ApiInput } from '../../../../../shared/client/connection.ts';
import type { Job } from '../../../../../shared/jobs/schemas.ts';
import { NUMBER_FIELDS } from '../../parts/job-options.ts';
import { jsonText, readJson } from '../../parts/json-text.ts';
import { omitEmpty } from '../../router.ts';

/** The text of each field, by its name in the API. `when` is a delay in seconds, or `at`. */
export type Draft = Readonly<Record<string, string>>;

export const NUMBER_OPTIONS = Object.keys(NUMBER_FIELDS) as (keyof typeof NUMBER_FIELDS)[];

/** These headers tie a job to its trace and its parent. A copy belongs to neither. */
const UNCOPIED_HEADERS = new Set(['traceparent', 'tracestate', 'parent_id']);

export function draftOf(source: Job | undefined, queue = ''): Draft {
  if (source === undefined)
    return { queue, when: '0', priority: 'normal', payload: '{}', headers: '{}' };
  const names = [
    'queue',
    'type',
    'priority',
    'ordering_key',
    'dedup_key',
    ...NUMBER_OPTIONS,
  ] as const;
  const headers = Object.entries(source.headers).filter(([name]) => !UNCOPIED_HEADERS.has(name));
  return {
    ...Object.fromEntries(names.map((name) => [name, String(source[name] ?? '')])),
    when: '0',
    payload: jsonText(source.payload),
    headers: jsonText(Object.fromEntries(headers)),
    tags: source.tags.join('\n'),
  };
}

/** The mistakes in a draft, by field. */
export function problemsOf(draft: Draft): Draft {
  const { type, payload = '', headers = '', when, at = '' } = draft;
  const numbers = NUMBER_OPTIONS.filter((name) => !/^\d*$/.test(draft[name] ?? ''));
  return omitEmpty({
    type: type?.trim() ? '' : 'Enter a job type.',
    payload: readJson(payload).problem,
    at: when === 'at' && Number.isNaN(Date.parse(at)) ? 'Enter a time.' : '',
    ...Object.fromEntries(numbers.map((name) => [name, 'Enter a whole number.'])),
    headers: readJson(headers).problem,
  });
}

/** The body for `enqueueJob`. Empty fields are left out, so they get their default. */
export function requestOf(draft: Draft): ApiInput<'enqueueJob'> {
  const { queue, type, priority, ordering_key, dedup_key, on_duplicate, tags, when } = draft;
  const { payload = '', headers = '', at = '' } = draft;
  const numbers = NUMBER_OPTIONS.filter((name) => draft[name]);
  return {
    ...omitEmpty({
      queue: queue?.trim(),
      type: type?.trim(),
      priority,
      ordering_key,
      dedup_key,
      on_duplicate: dedup_key && on_duplicate,
    }),
    ...(when === 'at' ? { run_at: new Date(at) } : { delay_seconds: Number(when) || undefined }),
    ...Object.fromEntries(numbers.map((name) => [name, Number(draft[name])])),
    tags: tags ? tags.split('\n').filter(Boolean) : undefined,
    headers: headers === '{}' ? undefined : readJson(headers).value,
    payload: readJson(payload).value,
  } as ApiInput<'enqueueJob'>;
}

/** A job that was added in SQL can have a number that is too large for JavaScript. The API then returns it rounded. */
export function hasUnsafeNumber(value: unknown): boolean {
  if (typeof value === 'number') return Math.abs(value) > Number.MAX_SAFE_INTEGER;
  return typeof value === 'object' && value !== null && Object.values(value).some(hasUnsafeNumber);
}
