/** Describes an event in words: what happened, and the most useful details. */
import type { LogEvent } from '../../../shared/history/api.ts';
import { dayText, minuteText } from './parts/calendar.ts';
import { words } from './parts/format.ts';

export type Tone = 'plain' | 'good' | 'bad' | 'warn' | 'active';

export interface EventText {
  readonly what: string;
  readonly detail: string;
  readonly tone: Tone;
}

type Details = Readonly<Record<string, unknown>>;

const PHRASES: Readonly<Record<string, readonly [what: string, tone: Tone]>> = {
  created: ['Created', 'plain'],
  claimed: ['Claimed', 'active'],
  heartbeat: ['Heartbeat', 'plain'],
  progressed: ['Progress', 'active'],
  completed: ['Completed', 'good'],
  failed: ['Failed', 'bad'],
  lease_expired: ['Lease ran out', 'warn'],
  dead: ['Dead', 'bad'],
  escalated: ['Needs a person', 'warn'],
  retried: ['Retried', 'plain'],
  discarded: ['Discarded', 'plain'],
  cancelled: ['Cancelled', 'plain'],
  cancel_requested: ['Asked to stop', 'warn'],
  released: ['Released', 'plain'],
  snoozed: ['Snoozed', 'plain'],
  edited: ['Changed', 'plain'],
  noted: ['Note written', 'plain'],
  unparked: ['No longer blocked by its ordering key', 'plain'],
  paused: ['Queue paused', 'warn'],
  resumed: ['Queue resumed', 'good'],
  configured: ['Queue settings changed', 'plain'],
  push_rested: ['Pushes paused after failures', 'warn'],
  deleted: ['Queue deleted', 'warn'],
  schedule_created: ['Schedule created', 'plain'],
  schedule_edited: ['Schedule edited', 'plain'],
  schedule_paused: ['Schedule paused', 'plain'],
  schedule_resumed: ['Schedule resumed', 'plain'],
  schedule_deleted: ['Schedule deleted', 'plain'],
  step: ['Step', 'active'],
  step_resolved: ['Step resolved', 'plain'],
  suspended: ['Suspended', 'plain'],
  signalled: ['Signal', 'active'],
};

export function describeEvent({ type, details }: Pick<LogEvent, 'type' | 'details'>): EventText {
  const [what, tone] = (Object.hasOwn(PHRASES, type) ? PHRASES[type] : undefined) ?? [
    words(type),
    'plain',
  ];
  const given: Details = isObject(details) ? details : {};
  const byPerson = type === 'claimed' && given['lane'] === 'human';
  return {
    what: byPerson ? 'Taken by a person' : what,
    detail: detailOf(type, given),
    tone,
  };
}

function isObject(value: unknown): value is Details {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function detailOf(type: string, given: Details): string {
  const parts =
    type === 'configured' || type === 'created'
      ? []
      : [
          number(given, 'attempt', 'attempt '),
          text(given, 'progress'),
          nameAsWords(given, 'code'),
          nameAsWords(given, 'reason'),
          text(given, 'question'),
          text(given, 'note'),
          text(given, 'owner', 'owner '),
          text(given, 'name'),
          text(given, 'schedule'),
          text(given, 'from_step', 'from step '),
          nameAsWords(given, 'state'),
          type === 'edited' ? dueText(text(given, 'run_at')) : '',
          text(given, 'priority', 'priority '),
        ];
  return parts.filter((part) => part !== '').join(' · ');
}

function dueText(at: string): string {
  return at && `due ${dayText(at)} ${minuteText(at)}`;
}

function text(given: Details, name: string, before = ''): string {
  const value = given[name];
  return typeof value === 'string' && value !== '' ? before + value : '';
}

/** Shows our own names as words. Texts from people stay unchanged, because they are not in snake_case. */
function nameAsWords(given: Details, name: string): string {
  const value = text(given, name);
  return /^[a-z0-9_]+$/.test(value) ? words(value) : value;
}

function number(given: Details, name: string, before: string): string {
  const value = given[name];
  return typeof value === 'number' ? `${before}${value}` : '';
}
