/** Builds the table in docs/limitations.md that lists the targets missed by published benchmarks. */
import { markdownTable } from '../../site/markdown.ts';
import type { Target } from './results.ts';
import { sourceFiles } from '../source-files.ts';

interface Report {
  readonly bench: string;
  readonly targets: readonly (Target & { readonly reached: boolean })[];
}

/** Matches the requirement id at the start of a target's name. We strip it because it means nothing to users. */
const LEADING_ID = /^(?:S\d|C)\.\d+ /;

export function missedTargetTable(): string {
  const rows = sourceFiles('docs/benchmarks', ['.json']).flatMap(({ text }) => {
    const { bench, targets } = JSON.parse(text) as Report;
    return targets
      .filter(({ reached }) => !reached)
      .map(({ name, measured, kind, bound, unit = '' }) => [
        `\`${bench}\``,
        name.replace(LEADING_ID, ''),
        `${kind === 'least' ? '≥' : '≤'} ${bound} ${unit.trim()}`,
        `${measured} ${unit.trim()}`,
      ]);
  });
  return markdownTable(['benchmark', 'what', 'target', 'measured'], rows);
}
