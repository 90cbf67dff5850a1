/** `npm run reference` regenerates docs/llms.txt and the generated tables in docs/reference/. */
import { writeFileSync } from 'node:fs';

import { createLlmsText } from './reference/llms.ts';
import { referencePages, withTables } from './reference/pages.ts';

for (const { file, text } of referencePages()) writeFileSync(file, await withTables(text));
writeFileSync(new URL('../../docs/llms.txt', import.meta.url), createLlmsText());
