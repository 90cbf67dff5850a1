import { expect, test } from 'vitest';
import { sourceFiles } from '../../infra/generate/source-files.ts';

/** LISTEN needs an open connection, and then the database can never sleep. */
const LISTENS = /\blisten\s+["\w]|\bnotify\s+["\w]+\s*[,;']|\bpg_notify\b/i;

test('C.4 nothing uses LISTEN or NOTIFY', () => {
  const wrong = ['migrations', 'shared', 'functions']
    .flatMap((folder) => sourceFiles(folder, ['.sql', '.ts', '.tsx']))
    .filter(({ text }) => LISTENS.test(text))
    .map(({ path }) => path);
  expect(wrong).toEqual([]);
});
