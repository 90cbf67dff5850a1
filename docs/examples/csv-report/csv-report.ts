import * as z from 'zod';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';

type JsonObject = Readonly<Record<string, unknown>>;

const MAX_ROWS = 5000;
const MAX_COLUMNS = 500;
const ROWS_PER_CHUNK = 100;
/** The report is the job's result, which stays in Postgres. Store a larger file elsewhere. */
const MAX_CSV_BYTES = 128 * 1024;

/** Rows pass through unchanged, because zod would drop a key named `__proto__` from a copied object. */
const row = z.custom<JsonObject>(isJsonObject, 'must be an object');

const schema = z.strictObject({
  title: z.string().max(200).optional(),
  rows: z.array(row).min(1).max(MAX_ROWS),
  /** The columns and their order. Default: all columns, in the order in which `jsonb` stores keys (shorter ones first). */
  columns: z.array(z.string().min(1).max(200)).min(1).max(MAX_COLUMNS).optional(),
});

/**
 * `report.csv` in queue `reports`: turns rows into CSV text and stores it as the job's result. Rows can be any JSON objects.
 * Nested objects become columns with dots.
 *
 * @example { "title": "Orders", "rows": [{ "id": 1, "customer": { "name": "Ada" } }] }
 */
export const csvReport = defineJob({
  queue: 'reports',
  type: 'report.csv',
  schema,
  lease: '30 s',
  progressEvery: '10 s',
  async run(job, context) {
    const rows = job.payload.rows.map(flattenRow);
    const columns = job.payload.columns ?? listColumns(rows);
    if (columns.length > MAX_COLUMNS) {
      throw new PermanentError(`The rows have more than ${MAX_COLUMNS} columns.`, {
        code: 'too_many_columns',
      });
    }
    let csv = csvHeader(columns);
    for (let start = 0; start < rows.length; start += ROWS_PER_CHUNK) {
      context.signal.throwIfAborted();
      const chunk = rows.slice(start, start + ROWS_PER_CHUNK);
      csv += chunk.map((cells) => csvLine(columns.map((name) => cells.get(name) ?? ''))).join('');
      context.progress(`${start + chunk.length} of ${rows.length} rows`);
      // Give heartbeats and aborts a chance to run between chunks.
      await new Promise((resolve) => setTimeout(resolve, 0));
    }
    const bytes = new TextEncoder().encode(csv).length;
    if (bytes > MAX_CSV_BYTES) {
      throw new PermanentError(
        `The report has ${bytes} bytes, but at most ${MAX_CSV_BYTES} can be stored. Send fewer rows or name fewer columns.`,
        { code: 'report_too_large' },
      );
    }
    return { title: job.payload.title ?? null, rows: rows.length, columns: columns.length, csv };
  },
});

function listColumns(rows: readonly FlatRow[]): string[] {
  return [...new Set(rows.flatMap((cells) => [...cells.keys()]))];
}

/** One row: column names (with dots) and cell texts. */
type FlatRow = ReadonlyMap<string, string>;

const NEEDS_QUOTES = /[",\r\n]/;

/**
 * Spreadsheets run a cell that starts with one of these characters as a formula. A stranger's text could then harm the
 * reader's machine. So such text gets a leading apostrophe, as OWASP advises. Numbers keep their sign.
 */
const STARTS_A_FORMULA = /^[=+\-@\t\r]/;

/**
 * Turns an object into one row. Nested objects become columns with dots. Arrays stay JSON text.
 *
 * @example flattenRow({ user: { login: 'a' }, tags: [1] }) // user.login → a, tags → [1]
 */
export function flattenRow(row: JsonObject): FlatRow {
  const cells = new Map<string, string>();
  addCells(cells, '', row);
  return cells;
}

function addCells(cells: Map<string, string>, prefix: string, object: JsonObject): void {
  for (const [key, value] of Object.entries(object)) {
    const column = `${prefix}${key}`;
    if (isJsonObject(value)) addCells(cells, `${column}.`, value);
    else cells.set(column, cellText(value));
  }
}

function isJsonObject(value: unknown): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function cellText(value: unknown): string {
  if (value === null) return '';
  if (typeof value === 'string') return STARTS_A_FORMULA.test(value) ? `'${value}` : value;
  return JSON.stringify(value);
}

/** Formats one line of CSV (RFC 4180), including its CRLF. */
export function csvLine(cells: readonly string[]): string {
  return `${cells.map(quoteCell).join(',')}\r\n`;
}

/** Column names also come from data, so they get the same protection against formulas. */
export function csvHeader(columns: readonly string[]): string {
  return csvLine(columns.map(cellText));
}

function quoteCell(cell: string): string {
  return NEEDS_QUOTES.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell;
}
