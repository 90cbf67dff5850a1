/** The table of docs/requirements.md that lists each target which a published benchmark has missed. */
import { markdownTable } from '../../../infra/site/markdown.ts';
import type { Target } from '../../../test/bench/support/bench.ts';
import { sourceFiles } from '../source-files.ts';

interface Report {
  readonly bench: string;
  readonly targets: readonly (Target & { readonly reached: boolean })[];
}

const LEADING_ID = /^[A-Z]\d?\.\d+(?= )/;
/** The requirement behind a benchmark, for those of its targets that name none. */
const REQUIREMENTS: Readonly<Record<string, string>> = {
  burst: 'W.1',
  'claim-cost': 'S3.5',
  'old-snapshot': 'B.2',
  package: 'H.4',
};

export function missedTargetTable(): string {
  const rows = sourceFiles('docs/benchmarks', ['.json']).flatMap(({ text }) => {
    const { bench, targets } = JSON.parse(text) as Report;
    return targets
      .filter(({ reached }) => !reached)
      .map(({ name, measured, kind, bound, unit = '' }) => [
        `\`${bench}\``,
        LEADING_ID.exec(name)?.[0] ?? REQUIREMENTS[bench] ?? '',
        name.replace(LEADING_ID, ''),
        `${kind === 'least' ? '≥' : '≤'} ${bound} ${unit.trim()}`,
        `${measured} ${unit.trim()}`,
      ]);
  });
  return markdownTable(['benchmark', 'id', 'what', 'target', 'measured'], rows);
}
