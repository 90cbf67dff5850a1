import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright-core';
import type { Browser } from 'playwright-core';

import { migrate } from '../../infra/migrate.ts';
import { chromiumBinary, NO_CHROMIUM } from '../dashboard/browser/support/chromium-binary.ts';
import { AGENT_HOSTS, installAgent } from '../hosts/examples/support/agent-app.ts';
import type { AgentHost, InstalledAgent } from '../hosts/examples/support/agent-app.ts';
import { readParts, send, waitUntilReady } from '../hosts/examples/support/chat-page.ts';
import { startModelServer, type Reply } from '../engine/output/support/anthropic.ts';
import type { Bench, BenchContext, Target } from './support/bench.ts';
import { median } from './support/stats.ts';

const WORDS_PER_SECOND = 50;
/** The page connects during these words, which are not measured. */
const WARM_UP_WORDS = 100;
/** Notes when the page first shows each word of the first answer, and each answer after a kill. */
const OBSERVER = `window.shownAt = [];
  window.resumedAt = [];
  new MutationObserver(() => {
    const texts = [...document.querySelectorAll('.assistant .text')].map((part) => part.textContent);
    while (shownAt.length < (texts[0]?.length ?? 0) / 5) shownAt.push(Date.now());
    if (resumedAt.length < texts.filter((text) => text === 'Resumed.').length) resumedAt.push(Date.now());
  }).observe(document.body, { subtree: true, childList: true, characterData: true });`;

type Sizes = { seconds: number; kills: number };

export const chatBench: Bench<Sizes & { hosts: readonly string[] }> = {
  name: 'chat',
  summary: 'from a word of the model to useChat in Chromium, and how long a kill stops the page',
  full: { seconds: 20, kills: 3, hosts: AGENT_HOSTS },
  short: { seconds: 2, kills: 1, hosts: ['Node'] },
  run: async (context, { hosts, ...sizes }) => {
    const executablePath = chromiumBinary();
    if (executablePath === undefined) throw new Error(NO_CHROMIUM);
    context.progress.show('installing the example');
    const installed = await installAgent();
    const browser = await chromium.launch({ executablePath });
    const results: Awaited<ReturnType<typeof measure>>[] = [];
    try {
      for (const host of AGENT_HOSTS.filter((name) => hosts.includes(name))) {
        context.progress.show(host);
        results.push(await measure(context, installed, browser, { host, ...sizes }));
      }
    } finally {
      await browser.close();
      installed.app.remove();
    }
    return {
      tables: [
        {
          title: `An answer of ${WORDS_PER_SECOND} words per second, and kills in mid-answer`,
          columns: [
            'host',
            'median, ms',
            'p99, ms',
            'commits that write, per s',
            'after a kill: median, s',
            'longest, s',
          ],
          rows: results.map(({ host, medianMs, p99Ms, commits, pauses }) => [
            host,
            medianMs,
            p99Ms,
            commits,
            median(pauses),
            Math.max(...pauses),
          ]),
        },
      ],
      targets: results.flatMap(({ host, medianMs, commits, pauses }): Target[] => [
        {
          name: `${host}: from the model to the page, median`,
          measured: medianMs,
          bound: 250,
          kind: 'most',
          unit: 'ms',
        },
        {
          name: `${host}: commits that write, per second`,
          measured: commits,
          bound: 10,
          kind: 'most',
        },
        {
          name: `${host}: from a kill until the page goes on, longest`,
          measured: Math.max(...pauses),
          bound: 12,
          kind: 'most',
          unit: 's',
        },
      ]),
      notes: [
        'Each kill comes right after the first word, when the lease is newest. The host starts again at once, and nothing else wakes it.',
        'All runs on one machine, so add the network: from the function to the database and back twice, and once to the browser.',
      ],
    };
  },
};

async function measure(
  { server }: BenchContext,
  installed: InstalledAgent,
  browser: Browser,
  { host, seconds, kills }: Sizes & { host: AgentHost },
) {
  const database = await server.database('chat');
  await migrate({ connectionString: database.url });
  const words = WARM_UP_WORDS + seconds * WORDS_PER_SECOND;
  const sentAt: number[] = [];
  // Only a transaction that writes or locks a row takes an id.
  const countCommits = async () => {
    const { rows } = await database.pool.query<{ id: string }>(
      'select pg_snapshot_xmax(pg_current_snapshot()) as id',
    );
    return Number(rows[0]?.id);
  };
  const counts: Promise<number>[] = [];
  let reply: Reply = {
    text: 'word '.repeat(words),
    beforeWord: async (at) => {
      await sleep(Math.max(0, (sentAt[0] ?? 0) + (at * 1000) / WORDS_PER_SECOND - Date.now()));
      sentAt.push(Date.now());
      if (at === WARM_UP_WORDS || at === words - 1) counts.push(countCommits());
    },
  };
  const model = await startModelServer((_turn, { stream }) =>
    stream ? reply : { text: 'A title' },
  );
  const deployed = await installed.start(host, { databaseUrl: database.url, modelUrl: model.url });
  try {
    const page = await installed.openPage(browser, deployed.url);
    await page.evaluate(OBSERVER);
    await send(page, 'Talk.');
    await waitUntilReady(page, (seconds + 60) * 1000);
    const expected = ['Talk.', reply.text];

    const killedAt: number[] = [];
    for (let kill = 1; kill <= kills; kill++) {
      reply = {
        text: 'Killed here.',
        beforeWord: (at) => (at === 1 ? new Promise(() => undefined) : undefined),
      };
      await send(page, `Question ${kill}.`);
      await page.getByText('Killed').waitFor();
      reply = { text: 'Resumed.' };
      killedAt.push(Date.now());
      await deployed.kill();
      await waitUntilReady(page, 120_000);
      expected.push(`Question ${kill}.`, reply.text);
    }
    if ((await readParts(page)).join() !== expected.join())
      throw new Error(`The page on ${host} has a wrong text.`);
    if (model.requests.filter(({ stream }) => stream).length !== 1 + 2 * kills)
      throw new Error(`${host} has called the model too often.`);
    const [violation] = await deployed.violations();
    if (violation !== undefined) throw new Error(`${host} has run into its limit of ${violation}.`);

    const [shownAt, resumedAt] = await page.evaluate<[number[], number[]]>('[shownAt, resumedAt]');
    await page.close();
    const delays = sentAt.map((at, word) => Number(shownAt[word]) - at).slice(WARM_UP_WORDS);
    const [first, last] = await Promise.all(counts);
    return {
      host,
      medianMs: median(delays),
      p99Ms: Number(delays.toSorted((one, other) => one - other)[Math.floor(delays.length * 0.99)]),
      commits: (Number(last) - Number(first)) / seconds,
      pauses: killedAt.map((at, kill) => (Number(resumedAt[kill]) - at) / 1000),
    };
  } finally {
    await deployed.stop();
    model.close();
    await database.drop();
  }
}
