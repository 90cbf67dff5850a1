import { PROBLEMS } from '../../../functions/http/problems.ts';
import { markdownTable } from '../../../infra/site/markdown.ts';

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
