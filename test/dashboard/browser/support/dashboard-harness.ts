import type { Browser, BrowserContext, BrowserContextOptions, Page } from 'playwright-core';
import { inject } from 'vitest';

import { localToken } from '../../../../infra/dev/secrets.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { SCOPES } from '../../../../shared/lib/names.ts';
import { AUTH_SECRET } from '../../../hosts/support/host.ts';
import { createTestDatabase } from '../../../support/database.ts';
import { createHttpSql } from '../../../support/http-sql.ts';
import { startWorker, type LocalWorker } from '../../../support/start-worker.ts';
import { createAgent } from './agent.ts';
import { launchChromium } from './chromium.ts';
import { createShopDeployment } from './shop.ts';
import type { Deployment, ProcessSettings, ShopDeployment, TokenOf } from './shop.ts';

/** A deployment, and people who use its dashboard in their own browsers. */
export interface DashboardHarness {
  readonly deployment: Deployment;
  /** The server of the dashboard. */
  readonly worker: { readonly url: string; job(id: string): Promise<Job> };
  /** The address before `/v1`. */
  readonly api: string;
  readonly browser: Browser;
  /** A new browser profile, signed in, with the dashboard open. */
  person(who?: Partial<TokenOf>, options?: BrowserContextOptions): Promise<Person>;
  /** A new browser profile without a session and without a page. */
  stranger(options?: BrowserContextOptions): Promise<Person>;
  close(): Promise<void>;
}

export interface ShopHarness extends DashboardHarness {
  readonly shop: ShopDeployment;
}

export interface ServiceHarness extends DashboardHarness {
  readonly service: LocalWorker;
}

export interface Person {
  readonly context: BrowserContext;
  readonly page: Page;
  /**
   * Problems that the browser reported: script errors, violations of the page's policy, and files that did not load.
   */
  readonly complaints: readonly string[];
  close(): Promise<void>;
}

/**
 * Deploys the shop of the acceptance suite on Node, with its dashboard under `/dashboard`.
 *
 * @param settings by default, one process serves the dashboard and runs the jobs
 * @example
 * const dashboard = await createDashboardHarness();
 * const anna = await dashboard.person({ subject: 'anna' });
 * await anna.page.goto('/dashboard/jobs');
 */
export async function createDashboardHarness(settings: ProcessSettings = {}): Promise<ShopHarness> {
  const shop = await createShopDeployment();
  const { url } = await shop.start(settings);
  return { ...(await openDashboard(shop, url, `${url}/dashboard`)), shop };
}

/** Deploys Leasehold as a service of its own, in workerd. Only `service.runCron` runs its dispatcher. */
export async function createServiceHarness(): Promise<ServiceHarness> {
  const database = await createTestDatabase({ clock: 'running' });
  const { endpoint, connectionString } = await createHttpSql(database);
  const service = await startWorker({
    build: inject('tunedWorker'),
    env: {
      DATABASE_URL: connectionString,
      LEASEHOLD_AUTH_SECRET: AUTH_SECRET,
      TUNING: JSON.stringify({ timedWakes: false }),
    },
    log: () => undefined,
  });
  const deployment: Deployment = {
    database,
    token: (of) => localToken(AUTH_SECRET, { ...of, days: 1 }),
    close: async () => {
      await service.stop();
      await endpoint.close();
      await database.drop();
    },
  };
  return { ...(await openDashboard(deployment, service.url, service.url)), service };
}

async function openDashboard(
  deployment: DashboardHarness['deployment'],
  url: string,
  api: string,
): Promise<DashboardHarness> {
  const browser = await launchChromium();
  const stranger = (options: BrowserContextOptions = {}): Promise<Person> =>
    newPerson(browser, { baseURL: url, ...options });
  const reader = await createAgent({ deployment, api }, 'tester');
  return {
    deployment,
    api,
    worker: { url, job: async (id) => (await reader.call('GET', `/v1/jobs/${id}`)) as Job },
    browser,
    stranger,
    person: async (who = {}, options = {}) => {
      const person = await stranger(options);
      const token = await deployment.token({ subject: 'tester', scopes: SCOPES, ...who });
      await signIn(person.page, token);
      return person;
    },
    close: async () => {
      await browser.close();
      await deployment.close();
    },
  };
}

/** Opens an empty page in a new browser profile. */
export async function newPerson(browser: Browser, options: BrowserContextOptions): Promise<Person> {
  const context = await browser.newContext(options);
  const page = await context.newPage();
  return { context, page, complaints: complaintsOf(page), close: () => context.close() };
}

/** Signs in as a person does, and ends on the dashboard. */
export async function signIn(page: Page, token: string): Promise<void> {
  await page.goto('/dashboard/sign-in');
  await page.getByLabel('Token').fill(token);
  await page.getByRole('button', { name: 'Sign in' }).click();
  await page.waitForURL((url) => url.pathname === '/dashboard');
}

/** Signs out as a person does, discarding any draft, and ends on the sign-in page. */
export async function signOut(page: Page): Promise<void> {
  await page.getByRole('button', { name: 'Sign out', exact: true }).click();
  const discard = page.getByRole('button', { name: 'Discard and sign out' });
  await discard.or(page.getByRole('button', { name: 'Sign in' })).waitFor();
  if (await discard.isVisible()) await discard.click();
  // The page also leaves when one of its calls gets a 401. That aborts the first navigation, which would fail `waitForURL`.
  await page.getByRole('button', { name: 'Sign in' }).waitFor();
}

function complaintsOf(page: Page): string[] {
  const complaints: string[] = [];
  page.on('pageerror', (error) => complaints.push(`script: ${error.message}`));
  page.on('console', (message) => {
    if (message.type() === 'error') complaints.push(`console: ${message.text()}`);
  });
  page.on('requestfailed', (request) => {
    const failure = request.failure()?.errorText ?? '';
    // Leaving a page closes its streams, which is no error.
    if (failure !== 'net::ERR_ABORTED') complaints.push(`${failure}: ${request.url()}`);
  });
  return complaints;
}
