/** The notes of `init` about the queues and hosted services that the app uses. */
import { join } from 'node:path';

import { findAppDatabase } from '../../dev/app-database.ts';
import { ROOT } from '../../dev/state-folder.ts';
import { getRange } from './app.ts';
import type { Draft } from './recipes.ts';

/** The package of a queue or a workflow service, and the name of its guide. */
const GUIDES = {
  bullmq: 'bullmq',
  'pg-boss': 'pg-boss',
  inngest: 'inngest',
  '@trigger.dev/sdk': 'trigger-dev',
  '@upstash/workflow': 'upstash-workflow',
  '@upstash/qstash': 'qstash',
  workflow: 'vercel-workflow',
};

export function listServiceNotes(draft: Draft): string[] {
  const notes = Object.entries(GUIDES)
    .filter(([name]) => getRange(draft, name))
    .map(
      ([name, guide]) =>
        `To move your jobs from ${name}, read ${join(ROOT, `docs/guides/coming-from-${guide}.md`)}`,
    );
  const find = (pattern: RegExp) => draft.sources.filter(({ text }) => pattern.test(text));
  if (find(/\brevalidate(Path|Tag)\(/).length > 0)
    notes.push(
      `Your app calls revalidatePath or revalidateTag. They need a request, so a job must call them through a route: see "Revalidate pages from a job" in ${join(ROOT, 'docs/start-nextjs.md')}`,
    );
  // By default, this driver sends its queries over HTTPS, and ignores the port of the URL.
  const neonFiles = find(/\bneon\(|\bdrizzle\b.*['"]drizzle-orm\/neon-http['"]/);
  if (neonFiles.length > 0 && find(/\bfetchEndpoint\b/).length === 0)
    notes.push(
      `Neon's HTTP driver reaches a local database only if its URL has a password, and with these lines in ${neonFiles.map(({ path }) => path).join(', ')}:
    import { neonConfig } from '@neondatabase/serverless';
    if (process.env['LEASEHOLD_DEV']) neonConfig.fetchEndpoint = (host, port) => \`http://\${host}:\${port}/sql\`;`,
    );
  if (
    getRange(draft, '@supabase/supabase-js') &&
    findAppDatabase(draft.folder, {}).names.length === 0
  )
    notes.push(
      `Jobs need a connection string, and not Supabase's API key. Set DATABASE_URL in .env.local to the one that "supabase status" prints. Until then, "leasehold dev" keeps them in a database of its own.`,
    );
  // There, each run has a process to itself, so the app may never have needed a listener.
  if (getRange(draft, '@trigger.dev/sdk'))
    for (const { path, text } of find(/\bnew (pg\.)?Pool\(/))
      if (!/\.on\(\s*['"]error['"]/.test(text))
        notes.push(
          `Your jobs will share a process, which a lost database connection can end. To prevent that, give the pool in ${path} a listener:
    pool.on('error', (error) => console.error(error.message));`,
        );
  return notes;
}
