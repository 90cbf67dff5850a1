/** `npm run reference` regenerates docs/llms.txt, docs/internals/schema.sql and the generated tables in docs/reference/. */
import { writeFileSync } from 'node:fs';

import { createLlmsText } from './reference/llms.ts';
import { referencePages, withTables } from './reference/pages.ts';
import { createSchemaText, SCHEMA_FILE } from './schema.ts';

for (const { file, text } of referencePages()) writeFileSync(file, await withTables(text));
writeFileSync(new URL('../../docs/llms.txt', import.meta.url), createLlmsText());
writeFileSync(SCHEMA_FILE, createSchemaText());
