/** Helpers for terminal output: colors, escaping, tables and times. */
import { styleText } from 'node:util';
import { millis, span } from '../../shared/lib/durations.ts';

/** The CLI's interface to the process it runs in. */
export interface Terminal {
  /** Writes to standard output, which is reserved for the command's result. */
  readonly out: (text: string) => void;
  /** Writes to standard error, which is used for errors and hints. */
  readonly err: (text: string) => void;
  readonly env: Readonly<Record<string, string | undefined>>;
  /** The terminal's width, or undefined if standard output is a file or a pipe. */
  readonly columns: number | undefined;
  /** Whether each stream is a terminal and can therefore show colors. */
  readonly colours: { readonly out: boolean; readonly err: boolean };
  readonly readStdin: () => Promise<Uint8Array>;
  /** Prompts the user for an answer. Undefined if the session isn't interactive. */
  readonly ask: ((question: string) => Promise<string>) | undefined;
  /** The directory that relative paths on the command line are resolved against. */
  readonly folder: string;
  /** Returns the current time, in milliseconds since the Unix epoch. */
  readonly now: () => number;
  /** Aborting this signal stops long-running commands, such as `dashboard`. */
  readonly signal: AbortSignal;
}

export type Paint = (text: string, colour: Colour) => string;
export type Colour = 'red' | 'yellow' | 'green' | 'cyan' | 'gray' | 'bold';

/** Creates a function that colors text. If `colours` is false, that function returns the text unchanged. */
export function painter(colours: boolean): Paint {
  if (!colours) return (text) => text;
  return (text, colour) => styleText(colour, text, { validateStream: false });
}

const STATE_COLOURS: Readonly<Record<string, Colour>> = {
  running: 'cyan',
  succeeded: 'green',
  dead: 'red',
  escalated: 'yellow',
  cancelled: 'gray',
  ok: 'green',
  warn: 'yellow',
  fail: 'red',
  skipped: 'gray',
};

/** Colors text according to a job's state or a finding's status. Leaves it unchanged if the state has no color. */
export function paintState(paint: Paint, state: string, text: string): string {
  const colour = STATE_COLOURS[state];
  return colour === undefined ? text : paint(text, colour);
}

/**
 * Matches control characters and bidirectional formatting characters. On a terminal, these can move the cursor and alter or hide
 * other text. They can appear in any untrusted input, such as names, notes, errors and payloads.
 */
const UNPRINTABLE = /[\p{Cc}\p{Zl}\p{Zp}\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/gu;
/** Like `UNPRINTABLE`, but excludes the characters that `JSON.stringify` already escapes and the newlines it adds. */
const UNPRINTABLE_IN_JSON =
  /[\u007f-\u009f\p{Zl}\p{Zp}\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/gu;

const SHORT: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };

/**
 * Makes untrusted text safe to print on a single terminal line, by escaping control characters.
 *
 * @example printable('a\u001b[2Jb') // 'a\\u001b[2Jb'
 */
export function printable(text: string): string {
  return text.toWellFormed().replaceAll(UNPRINTABLE, (found) => SHORT[found] ?? escaped(found));
}

/**
 * Serializes a value as JSON that is safe to print. It uses JSON escapes, so the output parses back to the same value.
 *
 * @param indent the number of spaces to indent by, or 0 for a single line; defaults to 2
 */
export function printableJson(value: unknown, indent = 2): string {
  const text = JSON.stringify(value, null, indent) ?? 'null';
  return text.replaceAll(UNPRINTABLE_IN_JSON, escaped);
}

function escaped(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
}

export interface Column<Row> {
  readonly title: string;
  readonly value: (row: Row) => string | number | null | undefined;
  /** Colors the cell after it has been padded or truncated. Must not change the visible width. */
  readonly paint?: (cell: string, row: Row) => string;
  /** Whether the column can be truncated if the terminal is too narrow. */
  readonly canShrink?: boolean;
}

type Fact = string | number | boolean | null | undefined;

const GAP = '  ';
const NOTHING = '-';
const LEAST_CHARS = 8;
/** Used for a fast path, because most cells are plain ASCII and `Intl.Segmenter` is slow. */
const ASCII = /^[ -~]*$/;
/** Matches East Asian characters and emoji, which are two columns wide on a terminal. */
const WIDE =
  /[\p{Emoji_Presentation}\u1100-\u115f\u2e80-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6\u{20000}-\u{3fffd}]/u;

/**
 * Formats rows as a table with a header row.
 *
 * @param width the terminal's width. Columns with `canShrink` are truncated to fit, unless the width is undefined
 */
export function table<Row>(
  columns: readonly Column<Row>[],
  rows: readonly Row[],
  width: number | undefined,
): string {
  const cells = rows.map((row) => columns.map((column) => cellText(column.value(row))));
  const layout = columns.map((column, at) => ({
    ...column,
    width: Math.max(length(column.title), ...cells.map((line) => length(line[at] ?? ''))),
  }));
  if (width !== undefined) shrink(layout, width);
  const titles = layout.map((column) => fit(column.title, column.width));
  const lines = rows.map((row, index) =>
    layout.map((column, at) => {
      const cell = fit(cells[index]?.[at] ?? '', column.width);
      return column.paint?.(cell, row) ?? cell;
    }),
  );
  return [titles, ...lines].map((line) => `${line.join(GAP).trimEnd()}\n`).join('');
}

/** Formats names and values, one pair per line. Null and undefined values are left out. */
export function facts(entries: readonly (readonly [name: string, value: Fact])[]): string {
  const shown = entries.filter(([, value]) => value != null);
  const width = Math.max(0, ...shown.map(([name]) => length(name)));
  return shown.map(([name, value]) => `${fit(name, width)}${GAP}${cellText(value)}\n`).join('');
}

function cellText(value: Fact): string {
  return printable(String(value ?? '')) || NOTHING;
}

/** Narrows the widest shrinkable columns first, until the table fits or they have all reached the minimum width. */
function shrink(columns: { width: number; canShrink?: boolean }[], width: number): void {
  const total = columns.reduce((sum, column) => sum + GAP.length + column.width, -GAP.length);
  for (let over = total - width; over > 0; over -= 1) {
    const [widest] = columns.filter((one) => one.canShrink).toSorted((a, b) => b.width - a.width);
    if (widest === undefined || widest.width <= LEAST_CHARS) return;
    widest.width -= 1;
  }
}

function fit(text: string, width: number): string {
  const spare = width - length(text);
  if (spare >= 0) return text + ' '.repeat(spare);
  let start = '';
  let used = 0;
  for (const { segment } of new Intl.Segmenter().segment(text)) {
    const next = used + segmentWidth(segment);
    if (next > width - 1) break;
    start += segment;
    used = next;
  }
  return `${start}…${' '.repeat(width - 1 - used)}`;
}

/** Returns a string's display width, in terminal columns. */
function length(text: string): number {
  if (ASCII.test(text)) return text.length;
  let columns = 0;
  for (const { segment } of new Intl.Segmenter().segment(text)) columns += segmentWidth(segment);
  return columns;
}

function segmentWidth(segment: string): number {
  return WIDE.test(segment) ? 2 : 1;
}

/** Formats the size of a duration: 3_725_000 → `1 h 2 min`. */
export function durationText(ms: number): string {
  const size = Math.abs(ms);
  return size < 1000 ? millis(size) : span(Math.round(size / 1000));
}

/** Formats a timestamp relative to the current time, such as `in 5 min`, `now` or `5 min ago`. */
export function relativeText(instant: string, nowMs: number): string {
  const ms = Date.parse(instant) - nowMs;
  if (Number.isNaN(ms)) return instant;
  if (Math.abs(ms) < 1000) return 'now';
  return ms > 0 ? `in ${durationText(ms)}` : `${durationText(ms)} ago`;
}
