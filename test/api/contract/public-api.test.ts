/**
 * The public names of the package and the public signatures in SQL. `docs/reference/versions.md` promises that they stay.
 *
 * After an addition, write the lists again: `npx vitest run test/api/contract/public-api.test.ts -u`.
 * A line that changes or disappears needs a new major version (before 1.0, a minor one).
 */
import { basename } from 'node:path';
import { expect, test } from 'vitest';

import { readRoutines } from '../../../functions/platforms/node/migrations/routines.ts';
import { pages } from '../../repo/docs/support/pages.ts';
import { errorTable } from '../../../infra/generate/reference/errors.ts';
import { OPTION_TABLES } from '../../../infra/generate/reference/options.ts';
import {
  listInternalNames,
  sqlFunctionTables,
} from '../../../infra/generate/reference/sql-functions.ts';
import { sourceFiles } from '../../../infra/generate/source-files.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();

test('the package keeps its exports, options, functions and error codes', async () => {
  const members = Object.entries({ ...OPTION_TABLES, errors: errorTable }).flatMap(
    ([table, write]) => listNames(write()).map((name) => `${table}: ${name}`),
  );
  await expect(toText([...listExports(), ...members])).toMatchFileSnapshot('public-package.txt');
});

test('a page for users names each function and class that the package exports', () => {
  const code = pages()
    .filter(({ path }) => /^docs\/(?:guides\/|run\/|reference\/|start)/.test(path))
    .flatMap(({ text }) => text.match(/```[^]*?```|`[^`]+`/g) ?? []);
  const named = new Set(code.join(' ').match(/\w+/g));
  const values = listExports().filter((line) => !line.includes(': type '));
  expect(values.filter((line) => !named.has(line.replace(/.*: /, '')))).toEqual([]);
});

test('the listed SQL functions keep their arguments and their results', async () => {
  const { rows } = await db.pool.query<{ line: string }>(
    `with f as (select p.* from pg_proc p where p.pronamespace = 'leasehold'::regnamespace and p.proname = any ($1))
     select format('%s: needs %s, returns %s%s', proname, pronargs - pronargdefaults,
       case when proretset then 'rows of ' end, prorettype::regtype) as line from f
     union all
     select format('%s: %s %s %s', proname, case when a.mode in ('o', 't') then 'column' else 'argument ' || a.at end, a.name, a.type::regtype)
     from f, unnest(proargnames, coalesce(proallargtypes, proargtypes::oid[]), proargmodes) with ordinality a (name, type, mode, at)
     union all
     select format('%s: column %s %s', proname, c.attname, c.atttypid::regtype)
     from f join pg_type t on t.oid = prorettype join pg_attribute c on c.attrelid = t.typrelid and c.attnum > 0`,
    [listNames(sqlFunctionTables())],
  );
  const routines = readRoutines();
  const isPublic = (line: string): boolean => {
    const [name = '', ...words] = line.split(/:? /);
    return !listInternalNames(routines.get(name) ?? '').some((one) => words.includes(one));
  };
  await expect(toText(rows.map(({ line }) => line).filter(isPublic))).toMatchFileSnapshot(
    'public-sql.txt',
  );
});

test('each function that an app may call by its role is either listed or marked as internal', async () => {
  const { rows } = await db.pool.query<{ proname: string }>(
    `select proname from pg_proc, obj_description(oid, 'pg_proc') comment
     where pronamespace = 'leasehold'::regnamespace and comment ~ 'producer|signaler|worker|consumer' and comment !~ '; internal$'`,
  );
  expect(new Set(listNames(sqlFunctionTables()))).toEqual(new Set(rows.map((row) => row.proname)));
});

/** Lines such as `node: leasehold` and `node: type NodeJobs`. */
function listExports(): string[] {
  const entries = ['functions/package', 'infra/package/entries']
    .flatMap((folder) => sourceFiles(folder, ['.ts']))
    .filter(({ path }) => !path.endsWith('-in-node.ts'));
  return entries.flatMap(({ path, text }) =>
    [...text.matchAll(/^export (type )?\{([^}]+)\}/gm)].flatMap(([, kind = '', names = '']) =>
      (names.match(/\w+(?=\s*(?:,|$))/g) ?? []).map(
        (name) => `${basename(path, '.ts')}: ${kind}${name}`,
      ),
    ),
  );
}

/** The names in the first column of a table of the reference. */
function listNames(table: string): string[] {
  return [...table.matchAll(/^\|[^|`]*`([\w.]+)/gm)].map(([, name = '']) => name);
}

function toText(lines: readonly string[]): string {
  return `${lines.toSorted().join('\n')}\n`;
}
