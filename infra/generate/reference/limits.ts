import * as limits from '../../../shared/lib/limits.ts';
import { markdownTable } from '../../site/markdown.ts';
import { sections } from './table.ts';

type Row = readonly [what: string, limit: string];

const UNITS = [
  ['day', 24 * 60 * 60],
  ['hour', 60 * 60],
  ['minute', 60],
] as const;

/** Builds the tables of limits that callers and operators can run into. The other limits in `shared/lib/limits.ts` are internal. */
export function limitTables(): string {
  const groups: readonly (readonly [title: string, rows: readonly Row[]])[] = [
    ['Jobs', jobs()],
    ['Running jobs', running()],
    ['Requests', requests()],
    ['Events', events()],
  ];
  return sections(groups.map(([title, rows]) => [title, markdownTable(['what', 'at most'], rows)]));
}

function jobs(): readonly Row[] {
  return [
    ['payload of a job or an event', bytes(limits.MAX_PAYLOAD_BYTES)],
    ['JSON nesting depth of a payload or a result', count(limits.MAX_PAYLOAD_DEPTH)],
    ['result; a larger one is dropped, but the job still succeeds', bytes(limits.MAX_RESULT_BYTES)],
    ['result that a person enters', bytes(limits.MAX_PERSON_RESULT_BYTES)],
    ['stored error of an attempt; a longer one is truncated', bytes(limits.MAX_ERROR_BYTES)],
    ['jobs per `enqueue`, `spawn` or `publish`', count(limits.MAX_COMMIT_JOBS)],
    ['total size of those jobs as JSON', bytes(limits.MAX_COMMIT_BYTES)],
    ['jobs per batch in the API and its clients', count(limits.MAX_BATCH_JOBS)],
    ['delay', time(limits.MAX_DELAY_SECONDS)],
    ['attempts', count(limits.MAX_ATTEMPTS)],
    ['name of a type or a queue', characters(limits.MAX_TYPE_NAME_CHARS)],
    ['`orderingKey`, `dedupKey`, `uniqueKey` or `debounce.key`', characters(limits.MAX_KEY_CHARS)],
    ['tags', `${count(limits.MAX_TAGS)}, each ${characters(limits.MAX_TAG_CHARS)}`],
    ['headers, as JSON', bytes(limits.MAX_JOB_HEADERS_BYTES)],
  ];
}

function running(): readonly Row[] {
  return [
    ['one attempt on Cloudflare Workers', `${time(25)}; up to ${time(14 * 60)} with a \`timeout\``],
    ['one attempt on AWS Lambda', "5 s less than the function's timeout"],
    ['one attempt in Node; the default is 15 minutes', time(limits.MAX_RUN_SECONDS)],
    ['lease; the default is 30 seconds', time(limits.MAX_LEASE_SECONDS)],
    ['time to clean up after `signal` has fired', time(limits.ABORT_GRACE_MS / 1000)],
    ['text for `progress`', characters(limits.MAX_PROGRESS_CHARS)],
    ['object for `progress`', `${limits.MAX_PROGRESS_BYTES / 1024} KiB`],
    ['logs of a job; later lines are dropped', bytes(limits.MAX_LOG_BYTES)],
    ['streams of a job; later chunks are dropped', bytes(limits.MAX_STREAM_BYTES)],
    [
      'question to a person, or a note; a longer one is truncated',
      characters(limits.MAX_NOTE_CHARS),
    ],
    ['lease held by a person', time(limits.MAX_PERSON_LEASE_SECONDS)],
    ['snoozes per job that a queue can allow; the default is 1,000', count(limits.MAX_SNOOZES)],
    ['releases per job; one more escalates it to a person', count(1000)],
  ];
}

function requests(): readonly Row[] {
  return [
    ['body', bytes(limits.MAX_BODY_BYTES)],
    ['JSON nesting depth', count(limits.MAX_JSON_DEPTH)],
    ['JSON keys and values', `${count(limits.MAX_JSON_KEYS)} and ${count(limits.MAX_JSON_VALUES)}`],
    ['jobs per claim', count(limits.MAX_CLAIM_BATCH)],
    ['`wait`', time(limits.MAX_WAIT_SECONDS)],
    [
      'waiting requests per caller and in total, in one process; a further one is answered at once',
      `${limits.MAX_WAITS_PER_ACTOR} and ${limits.MAX_WAITS}`,
    ],
    ['rows per page of a list', count(limits.MAX_PAGE_SIZE)],
    ['dead jobs to retry or cancel in one call', count(limits.MAX_RESOLVED_JOBS)],
    ['queues in a token', count(limits.MAX_TOKEN_QUEUES)],
    [
      'live streams per caller; a further one closes the oldest',
      count(limits.MAX_FEED_VIEWERS_PER_ACTOR),
    ],
    ['live streams in total', count(limits.MAX_FEED_VIEWERS)],
  ];
}

function events(): readonly Row[] {
  return [
    ['name of an aggregate', characters(limits.MAX_AGGREGATE_ID_CHARS)],
    ['attempts to send an event', count(10 * limits.PUBLISH_ATTEMPTS)],
    ["receiver's response", time(limits.PUBLISH_TIMEOUT_MS / 1000)],
    ['events to retry or skip in one call', count(limits.MAX_CHOSEN_EVENTS)],
  ];
}

function count(most: number): string {
  return most.toLocaleString('en');
}

function characters(most: number): string {
  return `${count(most)} characters`;
}

function bytes(most: number): string {
  return most < 1024 * 1024 ? `${most / 1024} KiB` : `${most / 1024 / 1024} MiB`;
}

function time(seconds: number): string {
  const [unit, size] = UNITS.find(([, one]) => seconds >= one && seconds % one === 0) ?? [
    'second',
    1,
  ];
  const units = seconds / size;
  return `${count(units)} ${unit}${units === 1 ? '' : 's'}`;
}
