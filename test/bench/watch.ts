import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright-core';
import type { Browser } from 'playwright-core';

import { watch } from '../../functions/package/client.ts';
import type { WatchToken } from '../../functions/package/client.ts';
import { migrate } from '../../infra/migrate.ts';
import { startDatabaseProxy } from '../hosts/support/database-proxy.ts';
import { chromiumBinary, NO_CHROMIUM } from '../dashboard/browser/support/chromium-binary.ts';
import { AGENT_HOSTS, installAgent } from '../hosts/examples/support/agent-app.ts';
import { PLAIN_AGENT } from '../hosts/examples/support/plain-agent.ts';
import { startModelServer } from '../engine/output/support/anthropic.ts';
import type { Bench, BenchContext, Target } from './support/bench.ts';
import { median } from './support/stats.ts';

const WORDS_PER_SECOND = 50;
/** The readers connect during these words, which are not measured. */
const WARM_UP_WORDS = 100;
/** Notes when the page first shows each word. */
const OBSERVER = `window.shownAt = [];
  new MutationObserver(() => {
    const words = (document.querySelector('#answer')?.textContent.length ?? 0) / 5;
    while (shownAt.length < words) shownAt.push(Date.now());
  }).observe(document.body, { subtree: true, childList: true, characterData: true });`;

interface Trial {
  readonly host: (typeof AGENT_HOSTS)[number];
  readonly viewers: number;
  readonly seconds: number;
}

export const watchBench: Bench<{
  seconds: number;
  viewers: readonly number[];
  hosts: readonly string[];
}> = {
  name: 'watch',
  summary:
    'from a word of the model to a page with useJob in Chromium, and what that costs the database',
  full: { seconds: 20, viewers: [1, 100], hosts: AGENT_HOSTS },
  short: { seconds: 2, viewers: [1, 10], hosts: ['Node'] },
  run: async (context, { seconds, viewers, hosts }) => {
    const executablePath = chromiumBinary();
    if (executablePath === undefined) throw new Error(NO_CHROMIUM);
    context.progress.show('installing the example');
    const installed = await installAgent(PLAIN_AGENT);
    const browser = await chromium.launch({ executablePath });
    const results: (Trial & Awaited<ReturnType<typeof measure>>)[] = [];
    try {
      for (const host of AGENT_HOSTS.filter((name) => hosts.includes(name))) {
        for (const count of viewers) {
          context.progress.show(`${host}, ${count} watching`);
          const trial = { host, viewers: count, seconds };
          results.push({ ...trial, ...(await measure(context, installed, browser, trial)) });
        }
      }
    } finally {
      await browser.close();
      installed.app.remove();
    }
    const targets = results.flatMap(({ host, viewers: count, ...measured }): Target[] => {
      const alone =
        results.find((one) => one.host === host && one.viewers === 1)?.reads ?? Number.NaN;
      return count === 1
        ? [
            {
              name: `${host}: from the model to the page, median`,
              measured: measured.medianMs,
              bound: 250,
              kind: 'most',
              unit: 'ms',
            },
            {
              name: `${host}: commits that write, per second`,
              measured: measured.commits,
              bound: 10,
              kind: 'most',
            },
          ]
        : [
            {
              name: `${host}: reads for ${count} viewers ÷ reads for one`,
              measured: measured.reads / alone,
              bound: 1.5,
              kind: 'most',
            },
          ];
    });
    return {
      tables: [
        {
          title: `An answer of ${WORDS_PER_SECOND} words per second`,
          columns: [
            'host',
            'viewers',
            'median, ms',
            'p99, ms',
            'commits that write, per s',
            'reads per s',
          ],
          rows: results.map((one) => [
            one.host,
            one.viewers,
            one.medianMs,
            one.p99Ms,
            one.commits,
            one.reads,
          ]),
        },
      ],
      targets,
      notes: [
        'One viewer is a browser, and is timed. The others use watch() in the process of the benchmark.',
        'All runs on one machine, so add the network: from the function to the database and back twice, and once to the browser.',
      ],
    };
  },
};

async function measure(
  { server }: BenchContext,
  installed: Awaited<ReturnType<typeof installAgent>>,
  browser: Browser,
  { host, viewers, seconds }: Trial,
) {
  const database = await server.database('watch');
  await migrate({ connectionString: database.url });
  const proxy = await startDatabaseProxy(database.url);
  const words = WARM_UP_WORDS + seconds * WORDS_PER_SECOND;
  const sentAt: number[] = [];
  // Only a transaction that writes or locks a row takes an id.
  const count = async () => {
    const reads = proxy.statements.filter((name) => name === 'watch_job').length;
    const { rows } = await database.pool.query<{ id: string }>(
      'select pg_snapshot_xmax(pg_current_snapshot()) as id',
    );
    return { reads, commits: Number(rows[0]?.id) };
  };
  const counts: ReturnType<typeof count>[] = [];
  const model = await startModelServer(() => ({
    text: 'word '.repeat(words),
    beforeWord: async (at) => {
      await sleep(Math.max(0, (sentAt[0] ?? 0) + (at * 1000) / WORDS_PER_SECOND - Date.now()));
      sentAt.push(Date.now());
      if (at === WARM_UP_WORDS || at === words - 1) counts.push(count());
    },
  }));
  const deployed = await installed.start(host, { databaseUrl: proxy.url, modelUrl: model.url });
  try {
    const page = await installed.openPage(browser, deployed.url);
    await page.evaluate(OBSERVER);
    const asked = page.waitForResponse('**/api/questions');
    await page.getByRole('button', { name: 'Ask' }).click();
    const token = (await (await asked).json()) as WatchToken;
    const follow = async (): Promise<string> => {
      let last = '';
      for await (const { text } of watch(token, { url: `${deployed.url}/leasehold` })) last = text;
      return last;
    };
    const texts = await Promise.all(Array.from({ length: viewers - 1 }, follow));
    await page.getByText('succeeded').waitFor({ timeout: (seconds + 60) * 1000 });
    texts.push((await page.locator('#answer').textContent()) ?? '');
    if (texts.some((text) => text !== 'word '.repeat(words)))
      throw new Error(`A viewer on ${host} has a wrong text.`);
    if (model.requests.length > 1) throw new Error(`${host} has called the model twice.`);
    if (deployed.output().includes('watch_failed'))
      throw new Error(`A read on ${host} has failed.`);
    const [violation] = await deployed.violations();
    if (violation !== undefined) throw new Error(`${host} has run into its limit of ${violation}.`);

    const shownAt = await page.evaluate<number[]>('shownAt');
    await page.close();
    const delays = sentAt.map((at, word) => Number(shownAt[word]) - at).slice(WARM_UP_WORDS);
    const [first, last] = await Promise.all(counts);
    const perSecond = (name: 'reads' | 'commits') =>
      (Number(last?.[name]) - Number(first?.[name])) / seconds;
    return {
      medianMs: median(delays),
      p99Ms: Number(delays.toSorted((one, other) => one - other)[Math.floor(delays.length * 0.99)]),
      commits: perSecond('commits'),
      reads: perSecond('reads'),
    };
  } finally {
    await deployed.stop();
    model.close();
    proxy.close();
    await database.drop();
  }
}
