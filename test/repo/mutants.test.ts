import { expect, test } from 'vitest';

import { applyEdit, generateMutants } from '../mutants/generate.ts';

const CALLEE =
  'create or replace function leasehold.g(a int, b int default 1, c int default 2) as $$ $$';

/** Returns the statement as each mutant has it. */
function mutate(statement: string): string[] {
  const text = `create or replace function leasehold.f() as $$\nbegin\n${statement}\nend\n$$;`;
  const routines = new Map(Object.entries({ f: text, g: CALLEE }));
  return generateMutants('f', routines).map((edit) => applyEdit(text, edit).split('\n')[2] ?? '');
}

test.each([
  [
    'select from t where a = 1 and b between 2 and 3 for update;',
    [
      'select from t where true and b between 2 and 3 for update;',
      'select from t where a = 1 and true for update;',
    ],
  ],
  [
    'if a or b is distinct from c then',
    ['if false or b is distinct from c then', 'if a or false then'],
  ],
  ['update t set a = b or c;', ['update t set a = false or c;', 'update t set a = b or false;']],
  ['v := leasehold.g(x, y, z);', ['v := leasehold.g(x, null, z);', 'v := leasehold.g(x, y);']],
  ['v := leasehold.g(x, c => z);', ['v := leasehold.g(x);']],
  ['perform least(a, b);', ['null;', 'perform greatest(a, b);']],
  [`v := 'a and b'; -- or c`, []],
])('the mutants of: %s', (statement, expected) => {
  expect(mutate(statement)).toEqual(expected);
});
