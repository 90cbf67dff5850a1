/** Notes that `init` prints about the app's existing queues, connection pools and hosted services. */
import { findAppDatabase } from '../../dev/app-database.ts';
import { findManager } from '../../dev/app-packages.ts';
import { findPage, findRunner, getRange, listAppSources } from './app.ts';
import type { Draft } from './recipes.ts';

/** Maps the packages of other queues and workflow services to the names of our migration guides. */
const GUIDES = {
  bullmq: 'bullmq',
  'pg-boss': 'pg-boss',
  inngest: 'inngest',
  '@trigger.dev/sdk': 'trigger-dev',
  '@upstash/workflow': 'upstash-workflow',
  '@upstash/qstash': 'upstash-workflow',
  workflow: 'vercel-workflow',
};

export function listServiceNotes(draft: Draft): string[] {
  const notes = Object.entries(GUIDES)
    .filter(([name]) => getRange(draft, name))
    .map(
      ([name, guide]) =>
        `To move your jobs from ${name}, read ${findPage(draft.folder, `guides/coming-from-${guide}.md`)}`,
    );
  const find = (pattern: RegExp) => draft.sources.filter(({ text }) => pattern.test(text));
  if (find(/\brevalidate(Path|Tag)\(/).length > 0)
    notes.push(
      `Your app calls revalidatePath or revalidateTag. They need a request, so a job must call them through a route: see "Revalidate pages from a job" in ${findPage(draft.folder, 'start-nextjs.md')}`,
    );
  // Neon's HTTP driver needs extra setup locally, because by default it uses HTTPS and ignores the URL's port.
  const neonFiles = find(/\bneon\(|\bdrizzle\b.*['"]drizzle-orm\/neon-http['"]/);
  if (neonFiles.length > 0 && find(/\bfetchEndpoint\b/).length === 0)
    notes.push(
      `Neon's HTTP driver can reach a local database only if the URL has a password and you add these lines to ${neonFiles.map(({ path }) => path).join(', ')}:
    import { neonConfig } from '@neondatabase/serverless';
    if (process.env['LEASEHOLD_DEV']) neonConfig.fetchEndpoint = (host, port) => \`http://\${host}:\${port}/sql\`;`,
    );
  // drizzle-kit prefers pg whenever it can import it, so installing Leasehold changes which driver it uses.
  if (getRange(draft, 'drizzle-kit') && !getRange(draft, 'pg'))
    notes.push(
      `Leasehold installs pg, and drizzle-kit will use it instead of your driver. With sslmode=require, pg also checks the server's certificate. If your provider uses its own CA, as Supabase and RDS do, run drizzle-kit and your jobs with NODE_EXTRA_CA_CERTS=<CA certificate file>.`,
    );
  if (
    getRange(draft, '@supabase/supabase-js') &&
    findAppDatabase(draft.folder, {}).names.length === 0
  )
    notes.push(
      `Jobs need a connection string, not a Supabase API key. Set DATABASE_URL in .env.local to the one that "supabase status" prints. Until then, "leasehold dev" stores jobs in a separate database.`,
    );
  return notes;
}

/** If the app already has a BullMQ or pg-boss worker process, returns a note on how to run our jobs in that process. */
export function listWorkerNotes(draft: Draft): string[] {
  if (!['bullmq', 'pg-boss'].some((name) => getRange(draft, name))) return [];
  const scripts = Object.keys(draft.manifest.scripts ?? {}).filter((name) =>
    /^(?:(?:dev|start)[:-])?workers?(?:[:-](?:dev|start))?$/.test(name),
  );
  const script = scripts.find((name) => name.includes('dev')) ?? scripts[0];
  if (!script) return [];
  return [
    `The example runs in your server. To run jobs in your worker instead, move jobs.start() there, and start it in another terminal: ${findRunner(draft)} leasehold dev -- ${findManager(draft)} run ${script}`,
  ];
}

/** Warns about `pg` pools with no error listener. Losing an idle connection emits an error, which would crash Node. */
export function listPoolNotes(draft: Draft): string[] {
  const paths = listAppSources(draft)
    .filter(
      ({ text }) =>
        /['"](?:pg|@neondatabase\/serverless)['"][^]*\bnew (?:\w+\.)?Pool\(/.test(text) &&
        !/\.on\(\s*['"]error['"]/.test(text),
    )
    .map(({ path }) => path);
  if (paths.length === 0) return [];
  return [
    `A lost database connection can crash the process that runs your jobs. To prevent that, add an error listener to each pool in ${paths.join(', ')}. You can chain the call, because .on() returns the pool:
    new Pool(…).on('error', (error) => console.error(error.message)).on('connect', (client) => client.on('error', () => {}))`,
  ];
}
