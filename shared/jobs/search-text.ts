/**
 * Reads what people type or paste into a search, on the dashboard and on the command line. They
 * paste what we have printed, so it may be JSON, a row's preview, or an error that was cut off.
 */
import { parseDuration } from '../lib/time.ts';

/** Each entry has the word that users type before a colon, the filter that it sets, and a hint. */
export const PREFIXES = [
  ['error', 'fingerprint', 'the code or id of an error'],
  ['had', 'past_error', 'like error, but includes caught and retried errors'],
  ['waits', 'waiting_for', 'time, snooze, limit, code, sleep, signal, join or question'],
  ['state', 'state', 'queued, running, retrying, dead or another state'],
  ['queue', 'queue', 'the name of a queue'],
  ['type', 'type', 'an exact job type'],
  ['tag', 'tag', 'a tag'],
  ['key', 'ordering_key', 'an ordering key'],
  ['dedup', 'dedup_key', 'a dedup key'],
  ['since', 'from', 'added after: 30m, 2h, 7d, yesterday or 11:47'],
  ['until', 'until', 'added before'],
] as const;

export interface Search {
  /** The filters by their API names. `from` and `until` are as they were typed. */
  readonly filter: Partial<Record<(typeof PREFIXES)[number][1], string>>;
  /** The words for the API's `search`. */
  readonly words: readonly string[];
}

const QUOTED = '"[^"]*"';
/** A word of a value, unless it names the next field. */
const PLAIN = String.raw`(?![^\s",]+:(?:\s|$))[^\s",]+`;
const NAMES = PREFIXES.map(([prefix]) => prefix).join('|');
const TERM = new RegExp(
  [
    String.raw`(?<prefix>${NAMES}):\s*(?<setting>\d+ +[a-z]+(?!\S)|(?:${QUOTED}|\S)*)`,
    // After a colon and a space, as we print it, a value runs up to the next comma.
    String.raw`(?<field>${QUOTED}|[^\s",]+):\s+(?<value>${QUOTED}(?!:)|${PLAIN}(?: +${PLAIN})*)?`,
    String.raw`(?:${QUOTED}|\S)+`,
  ].join('|'),
  'g',
);
const BRACKETS = new RegExp(String.raw`${QUOTED}|(?<![^\s{[])[{[]|[}\]](?![^\s,}\]])|·`, 'g');

/** Splits a search into its filters and its words. Text in quotes stays exactly as it is. */
export function parseSearch(text: string): Search {
  const filter: Search['filter'] = {};
  const words: string[] = [];
  const bare = text.replaceAll(BRACKETS, (found) => (found.startsWith('"') ? found : ' '));
  for (const { 0: term, groups = {} } of bare.matchAll(TERM)) {
    const { prefix, setting = '', field, value } = groups;
    const name = PREFIXES.find(([one]) => one === prefix)?.[1];
    if (name !== undefined) {
      const isTime = (name === 'from' || name === 'until') && parseDuration(setting) >= 0;
      const [first = '', ...rest] = isTime ? [setting] : splitWords(setting);
      const chosen = first.replace(/,$/, '').replace(/^"(.*)"$/, '$1');
      filter[name] = name === 'state' ? chosen.toLowerCase() : chosen;
      words.push(...rest);
    } else if (field === undefined) words.push(trim(term));
    else if (value !== undefined)
      words.push(`${field}:${trim(value).replace(/^[^"]* [^"]*$/, '"$&"')}`);
  }
  return { filter, words: words.filter(Boolean) };
}

/** Splits a string on whitespace, keeping quoted phrases together. */
export function splitWords(text = ''): string[] {
  return text.match(/(?:"[^"]*"|\S)+/g) ?? [];
}

/** Removes the punctuation that surrounds a word in a sentence, a list or a mail's header. */
function trim(word: string): string {
  return word.replace(/[,;.…]+$/, '').replace(/^<(.*)>$/, '$1');
}
