/** A browser ignores a declaration whose variable does not exist, without an error. */
import { expect, test } from 'vitest';

import { sourceFiles } from '../../infra/generate/source-files.ts';

const SHEETS = sourceFiles('functions/dashboard/client/styles', ['.css']);

test('each step of the scale that a rule names exists', () => {
  const all = SHEETS.map(({ text }) => text).join('\n');
  const used = new Set(all.match(/(?<=var\()--(?:space|text|radius)[\w-]*/g));
  expect(used).toContain('--space-2');
  expect([...used].filter((name) => !all.includes(`${name}:`))).toEqual([]);
});
