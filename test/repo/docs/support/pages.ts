import { readIfPresent, sourceFiles } from '../../../../infra/generate/source-files.ts';
import type { SourceFile } from '../../../../infra/generate/source-files.ts';

export interface Sample {
  /** Line of the page on which the sample begins, from 1. */
  readonly line: number;
  readonly text: string;
}

/** The pages for readers: the README and everything in `docs/`. */
export function pages(): SourceFile[] {
  return [
    { path: 'README.md', text: readIfPresent('README.md') ?? '' },
    ...sourceFiles('docs', ['.md']),
  ];
}

/** The code blocks of a page in one language. */
export function samplesOf({ text }: Pick<SourceFile, 'text'>, language: string): Sample[] {
  const block = new RegExp(`^( *)\`\`\`${language}\\n([^]*?)^\\1\`\`\`$`, 'gm');
  return [...text.matchAll(block)].map(({ index, 2: sample = '' }) => ({
    line: text.slice(0, index).split('\n').length + 1,
    text: sample,
  }));
}
