/** The documentation site, as `npm run docs -- --build` writes it. */
import { execFile } from 'node:child_process';
import { existsSync, globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, expect, onTestFinished, test } from 'vitest';

import { ROOT } from '../../../infra/generate/source-files.ts';
import { launchChromium, withBrowser } from './support/chromium.ts';

const SITE = join(ROOT, 'infra/site/dist/site');
/** Under a path, as on most hosts of static pages. */
const HOME = 'https://docs.test/leasehold/';

beforeAll(async () => {
  const args = ['infra/site/main.ts', '--build', '--base=/leasehold/'];
  await promisify(execFile)(process.execPath, args, { cwd: ROOT });
}, 600_000);

/** Undefined for another host. */
function toFile({ href }: URL): string | undefined {
  if (!href.startsWith(HOME)) return undefined;
  const [path = ''] = href.slice(HOME.length).split(/[?#]/);
  return join(SITE, /(?:^|\/)$/.test(path) ? `${path}index.html` : path);
}

test('each link and picture leads to a file of the site, and to a heading that exists', () => {
  const pages = new Map(
    globSync('**/*.html', { cwd: SITE }).map((page) => [
      join(SITE, page),
      readFileSync(join(SITE, page), 'utf8'),
    ]),
  );
  const links = [...pages].flatMap(([file, html]) =>
    [...html.matchAll(/<(?:a|img|link|script)\b[^>]* (?:href|src)="([^"]+)"/g)].map(
      ([, link = '']) => new URL(link, HOME + file.slice(SITE.length + 1)),
    ),
  );
  const forAgents = [...readFileSync(join(SITE, 'llms.txt'), 'utf8').matchAll(/\]\((.+?)\)/g)];
  const broken = [...links, ...forAgents.map(([, link = '']) => new URL(link, HOME))].filter(
    (url) => {
      if (url.hostname !== 'docs.test') return false;
      const file = toFile(url) ?? '';
      return url.hash
        ? !pages.get(file)?.includes(` id="${decodeURI(url.hash.slice(1))}"`)
        : !existsSync(file);
    },
  );
  expect(pages.size).toBeGreaterThan(100);
  expect([...new Set(broken.map(String))]).toEqual([]);
});

withBrowser('the site', () => {
  test.for([
    [390, 'dark'],
    [1280, 'light'],
  ] as const)(
    'at %i px and %s, a reader finds a page, and no other host is asked',
    { timeout: 120_000 },
    async ([width, colorScheme]) => {
      const { page, open, faults } = await openSite(width, colorScheme);
      const expectPage = async (heading: RegExp): Promise<void> => {
        await page.getByRole('heading', { name: heading }).first().waitFor();
        expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBeLessThanOrEqual(
          width,
        );
      };

      await open('');
      await expectPage(/Durable jobs and workflows/);
      expect(await page.locator('html.dark').count()).toBe(colorScheme === 'dark' ? 1 : 0);
      await page.locator('.VPHero').getByRole('link', { name: 'Start in five minutes' }).click();
      await expectPage(/^1\. Choose your stack/);

      await page.getByRole('button', { name: 'Search' }).click();
      await page.getByRole('searchbox').fill('debounce');
      await page.locator('a.result[href*="concurrency"]').first().click();
      await expectPage(/^Concurrency, rate limits/);

      await open('http/');
      await page.getByRole('link', { name: 'Cancel jobs' }).click();
      await expectPage(/^Cancel jobs/);
      expect(await page.locator('main').textContent()).toContain('on_duplicate');
      expect(faults).toEqual([]);
    },
  );

  test('the first hit for a plain word is the page that explains it', async () => {
    const expected = {
      'durable execution': 'guides/workflows',
      'transactional outbox': 'guides/outbox',
      'graceful shutdown': 'run/docker',
      versioning: 'run/versioning',
      timeout: 'guides/retries',
      Docker: 'run/docker',
      saga: 'guides/sagas',
      idempotency: 'guides/idempotency',
      'human in the loop': 'guides/human-in-the-loop',
      TypeORM: 'guides/transactions',
      GDPR: 'guides/personal-data',
      'dead-letter queue': 'guides/retries',
      retries: 'guides/retries',
      'fan-out': 'guides/workflows',
      Prisma: 'guides/transactions',
      Kubernetes: 'run/docker',
      cron: 'guides/delays-and-cron',
      sleep: 'guides/workflows',
      priority: 'guides/concurrency',
      'dead letter': 'guides/retries',
      dashboard: 'run/dashboard',
      workflow: 'guides/workflows',
      retry: 'guides/retries',
      cancel: 'guides/cancel-jobs',
      concurrency: 'guides/concurrency',
      'rate limit': 'guides/concurrency',
      outbox: 'guides/outbox',
      stripe: 'guides/define-jobs',
      bullmq: 'guides/coming-from-bullmq',
      'trigger.dev': 'guides/coming-from-trigger-dev',
    };
    const { page, open } = await openSite(1280, 'light');
    await open('');
    await page.getByRole('button', { name: 'Search' }).click();
    const hit = page.locator('a.result').first();
    const found: Record<string, string | undefined> = {};
    for (const word of Object.keys(expected)) {
      await page.getByRole('searchbox').fill('');
      await hit.waitFor({ state: 'detached' });
      await page.getByRole('searchbox').fill(word);
      found[word] = (await hit.getAttribute('href'))?.replaceAll(/^\/leasehold\/|\.html.*/g, '');
    }
    expect(found).toEqual(expected);
  });

  test('on a phone, each cell of a table of options is wide, on the screen, and named', async () => {
    const { page, open } = await openSite(390, 'light');
    for (const path of ['compare', 'reference/settings', 'reference/jobs-and-options']) {
      await open(`${path}.html`);
      const cells = await page.locator('td:not(:empty)').evaluateAll((all) =>
        all.map((cell) => {
          const { left, width } = cell.getBoundingClientRect();
          return {
            text: cell.textContent,
            fits: width > 300 && left + cell.scrollWidth <= innerWidth,
          };
        }),
      );
      expect(cells.length).toBeGreaterThan(20);
      expect(cells.filter(({ fits }) => !fits)).toEqual([]);
    }
    const cell = page.locator('td', { hasText: /^'normal'$/ }).first();
    expect(await cell.evaluate((one) => getComputedStyle(one, '::before').content)).toContain(
      'default',
    );
  });
});

/** `faults` collects errors of the page, and requests for what the site does not have. */
async function openSite(width: number, colorScheme: 'dark' | 'light') {
  const browser = await launchChromium();
  onTestFinished(() => browser.close());
  const page = await browser.newPage({ viewport: { width, height: 800 }, colorScheme });
  const faults: string[] = [];
  page.on('pageerror', (error) => faults.push(error.message));
  await page.route('**', (route) => {
    const path = toFile(new URL(route.request().url()));
    if (path !== undefined && existsSync(path)) return route.fulfill({ path });
    faults.push(route.request().url());
    return route.abort();
  });
  const open = async (path: string): Promise<void> => {
    await page.goto(HOME + path);
    await page.waitForFunction(() => '__vue_app__' in (document.querySelector('#app') ?? {}));
  };

  return { page, open, faults };
}
