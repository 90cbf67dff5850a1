/** The board's style sheets take spacing, type and corners from the scale in tokens.css. */
import { expect, test } from 'vitest';

import { sourceFiles } from './source-files.ts';

const SHEETS = sourceFiles('functions/board/client/styles', ['.css']);
const SCALED =
  /^\s*((?:padding|margin)[\w-]*|(?:row-|column-)?gap|font(?:-size)?|border-radius):[^;{]+;/gm;
/** A fixed length. After a slash, it is the line height of a `font`. */
const LENGTH = /(?<!\/\s*[\d.]*)\d(?:px|r?em|pt)\b/;

test('spacing, font sizes and radii of the board are on its scale', () => {
  const strays = SHEETS.flatMap(({ path, text }) =>
    (text.match(SCALED) ?? [])
      .filter((declaration) => LENGTH.test(declaration))
      .map((declaration) => `${path}: ${declaration.trim()}`),
  );
  expect(strays).toEqual([]);
});

test('each step of the scale that a rule names exists', () => {
  const all = SHEETS.map(({ text }) => text).join('\n');
  const used = new Set(all.match(/(?<=var\()--(?:space|text|radius)[\w-]*/g));
  expect(used).toContain('--space-2');
  expect([...used].filter((name) => !all.includes(`${name}:`))).toEqual([]);
});
