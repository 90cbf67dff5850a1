import { markdownTable } from '../../site/markdown.ts';
import { PROBLEMS } from '../../../shared/lib/error-codes.ts';

export function errorTable(): string {
  return markdownTable(
    ['code', 'status', 'what happened', 'what to do'],
    Object.entries(PROBLEMS).map(([code, { status, title, remedy }]) => [
      `\`${code}\``,
      String(status),
      `${title}.`,
      remedy.replaceAll(/"([a-z_]+)"/g, '`$1`'),
    ]),
  );
}
