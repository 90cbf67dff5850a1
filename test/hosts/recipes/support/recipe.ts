/** Takes a recipe from its page, and checks the app that it makes. */
import { onTestFinished, expect } from 'vitest';
import { findRecipe, type Recipe } from '../../../../infra/cli/init/recipes.ts';
import { createApp, type App } from '../../package/support/app.ts';
import type { TestDatabase } from '../../../support/database.ts';

export const LONG = { timeout: 300_000 };
const POLLING = { timeout: 60_000, interval: 100 };

/**
 * Returns the files of a section, by the name in their first line, and its commands.
 *
 * @param heading default: the part before the first section
 */
export function readRecipe(page: string, heading?: string): Recipe {
  const recipe = findRecipe(page, heading);
  if (!recipe) throw new Error(`${page} has no section "${heading}".`);
  return recipe;
}

/** The page's `jobs.js`, with two changes: it sleeps for one second, and its first attempt fails for one address. */
export function readJobsFile(page: string, entry?: string): string {
  const text = readRecipe(page).files['src/jobs.js'] ?? '';
  const busy = `job.payload.to.startsWith('busy') && job.attempt === 1 ? Promise.reject(new Error('Busy.')) : `;
  return text
    .replace("'welcome', () => ", `$&${busy}`)
    .replace("'10 s'", "'1 s'")
    .replace(/leasehold\/\w+/, (found) => entry ?? found);
}

/** Creates an app for this test. */
export async function installRecipe(
  files: Readonly<Record<string, string>>,
  packages: readonly string[],
): Promise<App> {
  const manifest = {
    type: 'module',
    allowScripts: { bun: true, deno: true, esbuild: true, workerd: true },
  };
  const app = await createApp({ 'package.json': JSON.stringify(manifest), ...files }, [
    'zod',
    ...packages,
  ]);
  onTestFinished(() => app.remove());
  return app;
}

export interface Served {
  readonly url: string;
  readonly token: string;
  output(): string;
}

export function post(
  { url, token }: Served,
  path: string,
  body: object,
  method = 'POST',
): Promise<Response> {
  const headers = { 'content-type': 'application/json', authorization: `Bearer ${token}` };
  return fetch(`${url}${path}`, { method, headers, body: JSON.stringify(body) });
}

export async function signUp(served: Served, email: string): Promise<void> {
  expect(await (await post(served, '/signup', { email })).text()).toBe('Check your inbox.');
}

export async function expectOutput(served: Served, text: string): Promise<void> {
  await expect.poll(served.output, POLLING).toContain(text);
}

/** Adds a job over the HTTP API, which is due in a second. */
export async function addDelayed(served: Served, to: string): Promise<void> {
  const body = { queue: 'email.welcome', type: 'email.welcome', payload: { to }, delay_seconds: 1 };
  expect((await post(served, '/leasehold/v1/jobs', body)).status).toBe(201);
}

/** A job, a retry, a delay, and the dashboard with its script and its data. */
export async function expectWorkingApp(
  served: Served,
  db: TestDatabase,
  add = signUp,
): Promise<void> {
  const { url, token } = served;
  await add(served, 'ada@example.com');
  await expectOutput(served, 'Welcome, ada@example.com!');
  const backoff = await post(
    served,
    '/leasehold/v1/queues/email.welcome',
    { backoff_initial_ms: 200 },
    'PUT',
  );
  expect(backoff.status).toBe(200);
  await add(served, 'busy@example.com');
  await addDelayed(served, 'late@example.com');
  // A finished step resets the job's attempts, so this counts errors.
  const read = async (): Promise<unknown[]> =>
    (
      await db.pool.query<[string]>({
        rowMode: 'array',
        text: `select (j.payload ->> 'to') || ' ' || (select count(f.error) + 1 from leasehold.attempts f where f.job_id = j.id) from leasehold.job_events e join leasehold.jobs j on j.id = e.job_id where e.type = 'completed' order by 1`,
      })
    ).rows.flat();
  await expect
    .poll(read, POLLING)
    .toEqual(['ada@example.com 1', 'busy@example.com 2', 'late@example.com 1']);

  const page = await fetch(`${url}/leasehold/jobs`, { headers: { accept: 'text/html' } });
  const script = /<script type="module" src="([^"]+)"/.exec(await page.text())?.[1];
  expect(script).toBe('assets/dashboard.js');
  expect((await (await fetch(`${url}/leasehold/${script}`)).text()).length).toBeGreaterThan(50_000);
  const overview = await fetch(`${url}/leasehold/v1/overview`, {
    headers: { authorization: `Bearer ${token}` },
  });
  expect(await overview.text()).toContain('email.welcome');
  expect((await fetch(`${url}/leasehold/v1/overview`)).status).toBe(401);
  expect((await fetch(`${url}/leasehold/tick`)).status).toBe(404);
}
