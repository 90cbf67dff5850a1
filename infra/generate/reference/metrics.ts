import { MEASURES } from '../../../shared/api/metrics.ts';
import { markdownTable } from '../../site/markdown.ts';

export function metricTable(): string {
  return markdownTable(
    ['metric', 'labels', 'what it means'],
    Object.entries(MEASURES).map(([name, { help, labels }]) => [
      `\`${name}\``,
      labels.map((label) => `\`${label}\``).join(', '),
      help,
    ]),
  );
}
