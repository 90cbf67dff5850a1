import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { format, resolveConfig } from 'prettier';

import { BENCHMARK_TABLES } from './benchmarks.ts';
import { commandTables } from './commands.ts';
import { COST_TABLES } from './costs.ts';
import { errorTable } from './errors.ts';
import { limitTables } from './limits.ts';
import { metricTable } from './metrics.ts';
import { OPTION_TABLES } from './options.ts';
import { README_TABLES } from './readme.ts';
import { sqlFunctionTables } from './sql-functions.ts';

const FOLDER = fileURLToPath(new URL('../../../docs/reference/', import.meta.url));
/** Matches a generated table's placeholder in a page, such as `<!-- errors -->…<!-- end of errors -->`. */
const PLACE = /(<!-- ([a-z-]+) -->\n)[^]*?(<!-- end of \2 -->)/g;

/** The table generators, keyed by placeholder name. */
export const TABLES: Readonly<Record<string, () => string>> = {
  ...BENCHMARK_TABLES,
  commands: commandTables,
  ...COST_TABLES,
  errors: errorTable,
  limits: limitTables,
  metrics: metricTable,
  ...OPTION_TABLES,
  ...README_TABLES,
  'sql-functions': sqlFunctionTables,
};

export interface ReferencePage {
  readonly file: string;
  readonly text: string;
}

export function referencePages(): readonly ReferencePage[] {
  return readdirSync(FOLDER)
    .filter((name) => name.endsWith('.md'))
    .concat(
      '../run/costs.md',
      '../run/standalone-service.md',
      '../benchmarks/README.md',
      '../../README.md',
    )
    .map((name) => join(FOLDER, name))
    .map((file) => ({ file, text: readFileSync(file, 'utf8') }));
}

/** Returns the page with all its tables regenerated. */
export async function withTables(page: string): Promise<string> {
  const text = page.replaceAll(PLACE, (whole, start: string, name: string, end: string) => {
    const write = TABLES[name];
    return write === undefined ? whole : `${start}\n${write()}\n${end}`;
  });
  const options = await resolveConfig(join(FOLDER, 'page.md'));
  return await format(text, { ...options, parser: 'markdown' });
}
