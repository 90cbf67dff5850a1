/** Runs before each test file while `main.ts` probes the SQL, and records which probes each test has reached. */
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, inject } from 'vitest';

import { testServer } from '../support/server.ts';

declare module 'vitest' {
  interface ProvidedContext {
    probeFolder: string;
  }
  interface TaskMeta {
    probes?: string[];
  }
}

const folder = inject('probeFolder');
const prefix = `${(await testServer()).port}.`;

afterEach(({ task }) => {
  const files = readdirSync(folder).filter((name) => name.startsWith(prefix));
  for (const name of files) rmSync(join(folder, name));
  task.meta.probes = files.map((name) => name.slice(prefix.length));
});
