/** The table of docs/limitations.md that lists each target which a published benchmark has missed. */
import { markdownTable } from '../../site/markdown.ts';
import type { Target } from './results.ts';
import { sourceFiles } from '../source-files.ts';

interface Report {
  readonly bench: string;
  readonly targets: readonly (Target & { readonly reached: boolean })[];
}

/** A target may start with the id of its requirement, which means nothing to a user. */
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
