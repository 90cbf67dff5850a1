/**
 * One conversation with the support agent, played twice: undisturbed, and with three kills and four reloads. The example's server,
 * tools and page are unchanged. The test plays the model and the shop's services, so it can hold each call.
 */
import { json } from 'node:stream/consumers';
import type { UIMessage } from 'ai';
import type { Browser } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { launchChromium, withBrowser } from '../../../dashboard/browser/support/chromium.ts';
import { startModelServer, type Reply } from '../../../engine/output/support/anthropic.ts';
import { startOpenAiServer } from '../../../engine/output/support/openai.ts';
import { createTestDatabase } from '../../../support/database.ts';
import { startLoopbackServer } from '../../../support/loopback-server.ts';
import { installAgent, killAndSkipLease } from './agent-app.ts';
import type { AgentHost, InstalledAgent } from './agent-app.ts';
import { readParts, send, waitUntilReady } from './chat-page.ts';

const LONG_MS = 300_000;
const POLLING = { timeout: 60_000 };
const PROVIDERS = { Anthropic: startModelServer, OpenAI: startOpenAiServer };
const FILES = {
  'src/model.ts': `
    import { createAnthropic } from '@ai-sdk/anthropic';
    import { createOpenAI } from '@ai-sdk/openai';
    import { defaultSettingsMiddleware, wrapLanguageModel } from 'ai';
    import { MockLanguageModelV4 } from 'ai/test';

    // With store: false, a request has the whole conversation, and not only the ids of its items.
    const middleware = defaultSettingsMiddleware({ settings: { providerOptions: { openai: { store: false } } } });
    const title = { content: [{ type: 'text', text: 'A short title' }], finishReason: { unified: 'stop' }, usage: { inputTokens: {}, outputTokens: {} }, warnings: [] };
    export const chooseModel = ({ PROVIDER, MODEL_URL: baseURL }, choice) =>
      !choice ? new MockLanguageModelV4({ doGenerate: title, supportedUrls: { 'image/*': [/./] } }) : PROVIDER === 'OpenAI'
        ? wrapLanguageModel({ model: createOpenAI({ apiKey: 'test', baseURL })('gpt-5'), middleware })
        : createAnthropic({ apiKey: 'test', baseURL })('claude-sonnet-5-5');`,
  // The same tool and options on the SDK alone. It prints the answer.
  'plain.ts': `
    import { consumeStream, createUIMessageStream, isStepCount, streamText, toUIMessageStream } from 'ai';
    import { chooseModel } from './src/model.ts';
    import { createLetterTool } from './src/tools.ts';

    const model = chooseModel({ PROVIDER: process.argv[2], MODEL_URL: process.argv[3] }, 'Thorough');
    const messageMetadata = ({ part }) => (part.type === 'finish' ? { model: 'Thorough', tokens: part.totalUsage.totalTokens } : undefined);
    const execute = ({ writer }) => {
      const tools = { writeLetter: createLetterTool(model, writer) };
      const { stream } = streamText({ model, tools, prompt: 'A letter.', stopWhen: isStepCount(10) });
      writer.merge(toUIMessageStream({ stream, tools, messageMetadata }));
    };
    await consumeStream({ stream: createUIMessageStream({ execute, onEnd: (end) => console.log(JSON.stringify(end.responseMessage)) }) });`,
  'src/shop.ts': `
    const call = async (body) => (await fetch(process.env.SHOP_URL, { method: 'POST', body: JSON.stringify(body) })).json();
    export const findOrder = (order) => call({ name: 'find ' + order });
    export const payBack = ({ order, idempotencyKey }) => call({ name: 'refund ' + order, idempotencyKey });`,
};

type Pair = [AgentHost, keyof typeof PROVIDERS];
type ShopCall = { name: string; idempotencyKey?: string };
type Stage = Awaited<ReturnType<typeof deploy>>;

export function testChat(pairs: readonly Pair[]): void {
  withBrowser('the chat', () => {
    let installed: InstalledAgent;
    let browser: Browser;
    beforeAll(async () => {
      [installed, browser] = await Promise.all([installAgent(FILES), launchChromium()]);
    }, LONG_MS);
    afterAll(async () => {
      await browser.close();
      installed.app.remove();
    });

    test.for(pairs)(
      'on %s with %s, three kills and four reloads change neither the page, the saved messages nor the last prompt',
      { timeout: LONG_MS },
      async (pair) => {
        const stage = await deploy(installed, browser, pair);
        const calm = await converse(stage, false);
        const disturbed = await converse(stage, true);
        expect(disturbed.outcome).toEqual(calm.outcome);
        for (const text of ['sealed-thoughts', 'Teapot', 'refunded', 'One refund is on its way.'])
          expect(JSON.stringify(calm.outcome.lastPrompt)).toContain(text);
        expect(calm.outcome.saved).toHaveLength(4);

        // Only the three killed calls ran again.
        expect(calm.turns).toEqual([1, 2, 3, 4]);
        expect(disturbed.turns).toEqual([1, 2, 2, 3, 4]);
        const getNames = (calls: ShopCall[]) =>
          calls
            .map(({ name }) => name)
            .toSorted()
            .join(', ');
        expect(getNames(calm.calls)).toBe('find 7, find 8, refund 7');
        expect(getNames(disturbed.calls)).toBe('find 7, find 8, find 8, refund 7, refund 7');
        expect(disturbed.calls.at(-1)).toEqual(disturbed.calls.at(-2));
        expect(disturbed.calls.at(-1)).not.toEqual(calm.calls.at(-1));

        expect(stage.deployed.output()).not.toMatch(/teapot/i);
        expect(await stage.deployed.violations()).toEqual([]);
      },
    );

    test.for(pairs)(
      'on %s with %s, a kill and a reload while a document streams leave the page of an undisturbed run, and the message of the plain SDK',
      { timeout: LONG_MS },
      async (pair) => {
        const stage = await deploy(installed, browser, pair);
        const calm = await askForLetter(stage, false);
        expect(await askForLetter(stage, true)).toEqual(calm);

        scriptLetter(stage, { text: LETTER });
        const printed = await installed.app.run(process.execPath, [
          'plain.ts',
          pair[1],
          stage.model.url,
        ]);
        const plain = JSON.parse(/^\{.*/m.exec(printed)?.[0] ?? '') as UIMessage;
        expect(calm.parts).toEqual(numberIds(plain.parts));
        expect(calm.metadata).toEqual({ ...(plain.metadata as object), turn: '#0' });
        expect(await stage.deployed.violations()).toEqual([]);
      },
    );

    test.for(pairs)(
      'on %s with %s, stop keeps the words so far, and regenerate replaces them',
      { timeout: LONG_MS },
      async (pair) => {
        const { script, openChat } = await deploy(installed, browser, pair);
        const { page, expectParts } = await openChat();
        const expectEnd = async (answer: string) => {
          await expectParts('Hello.', answer);
          await waitUntilReady(page);
          await page.reload();
          await waitUntilReady(page);
          expect(await readParts(page)).toEqual(['Hello.', answer]);
        };
        script.reply = () => NEVER_FINISHED;
        await send(page, 'Hello.');
        await expectParts('Hello.', 'These words are ');
        await page.getByRole('button', { name: 'Stop' }).click();
        await expectEnd('These words are ');

        script.reply = () => ({ text: 'Good morning.' });
        await page.getByRole('button', { name: 'Retry' }).click();
        await expectEnd('Good morning.');

        // Neither an approval that was passed over nor a stopped tool looks open.
        const before = ['Hello.', 'Good morning.', 'Refund.', 'Sure?'];
        script.reply = () => ({
          text: 'Sure?',
          calls: [{ name: 'refund', input: { order: '7', cents: 100 } }],
        });
        await send(page, 'Refund.');
        await expectParts(...before, 'Refund 1 € for order 7 | Yes | No');
        before.push('Refund 1 € for order 7 | Not done', 'No, find it.', 'Looking.');
        script.reply = () => ({
          text: 'Looking.',
          calls: [{ name: 'findOrder', input: { order: '7' } }],
        });
        const called = Promise.withResolvers<void>();
        script.onShopCall = () => new Promise(() => called.resolve());
        await send(page, 'No, find it.');
        await called.promise;
        await expectParts(...before, 'Find order 7 | Waiting …');
        await page.getByRole('button', { name: 'Stop' }).click();
        await expectParts(...before, 'Find order 7 | Stopped');
      },
    );
  });
}

const NEVER_FINISHED: Reply = {
  text: 'These words are never finished.',
  beforeWord: (at) => (at === 3 ? new Promise(() => undefined) : undefined),
};

async function deploy(installed: InstalledAgent, browser: Browser, [host, provider]: Pair) {
  const script = {
    reply: (_turn: number): Reply => ({}),
    onShopCall: async (_call: ShopCall): Promise<void> => undefined,
  };
  const model = await PROVIDERS[provider]((turn) => script.reply(turn));
  const shop = await startLoopbackServer();
  shop.serve((request, response) => {
    void json(request).then(async (call) => {
      await script.onShopCall(call as ShopCall);
      response.end('{ "item": "Teapot" }');
    });
  });
  const db = await createTestDatabase({ clock: 'running' });
  const deployed = await installed.start(
    host,
    { databaseUrl: db.pgUrl, modelUrl: model.url },
    { PROVIDER: provider, MODEL_URL: model.url, SHOP_URL: shop.url('/') },
  );
  onTestFinished(async ({ task }) => {
    if (task.result?.state === 'fail') process.stderr.write(deployed.output());
    await deployed.stop();
    model.close();
    await Promise.all([shop.close(), db.drop()]);
  });
  const openChat = async () => {
    const page = await installed.openPage(browser, deployed.url);
    onTestFinished(() => page.close());
    const expectParts = async (...parts: string[]) =>
      await expect.poll(() => readParts(page), POLLING).toEqual(parts);
    return { page, expectParts };
  };
  return { script, model, pool: db.pool, deployed, openChat };
}

async function converse({ script, model, pool, deployed, openChat }: Stage, isDisturbed: boolean) {
  const hold = () => Promise.withResolvers<void>();
  const held = { tool: hold(), words: hold(), refund: hold() };
  const callForBoth = (name: string, more = {}) =>
    ['7', '8'].map((order) => ({ name, input: { order, ...more } }));
  const replies: Reply[] = [
    {
      reasoning: 'Two orders.',
      text: 'Let me look.',
      source: { url: 'https://shop.test/returns', title: 'Returns' },
      calls: callForBoth('findOrder'),
    },
    // Like a real model, it words its answer in another way the second time.
    ...(isDisturbed ? [{ ...NEVER_FINISHED, reasoning: 'A lost thought.' }] : []),
    {
      text: 'Shall I refund both?',
      beforeWord: (at) => (at === 2 ? held.words.promise : undefined),
      calls: callForBoth('refund', { cents: 3400 }),
    },
    { text: 'One refund is on its way.' },
    { text: 'You are welcome.' },
  ];
  const calls: ShopCall[] = [];
  model.requests.length = 0;
  script.reply = () => replies.shift() ?? { text: 'One call too many.' };
  script.onShopCall = async (call) => {
    calls.push(call);
    if (call.name === 'find 8') await held.tool.promise;
    if (call.name === 'refund 7') await held.refund.promise;
  };

  const { page, expectParts } = await openChat();
  const shown = ['Both teapots are broken.', 'Two orders.', 'Let me look.'];
  const expectPage = async (...last: string[]) => {
    await expectParts(...shown, ...last);
    // Each provider's package puts the source at another place.
    expect(await page.locator('.source-url').allInnerTexts()).toEqual(['Returns']);
  };
  // A reload could hide a fault of the live page, so the page must be right before it too.
  const reloadAt = async (...last: string[]) => {
    await expectPage(...last);
    if (isDisturbed) await page.reload();
    await expectPage(...last);
  };
  const killIn = async (name: string) => {
    if (!isDisturbed) return;
    const count = () => calls.filter((call) => call.name === name).length;
    await expect.poll(count, POLLING).toBe(1);
    await killAndSkipLease(deployed, pool);
    await expect.poll(count, POLLING).toBe(2);
  };
  const countStoredTools = async () =>
    (
      await pool.query(
        `select from leasehold.steps s join leasehold.job_state using (job_id) where s.name like 'findOrder%' and s.state = 'done'`,
      )
    ).rowCount;

  // In a tool, beside one that has finished.
  await send(page, 'Both teapots are broken.');
  shown.push('Find order 7 | Teapot');
  await reloadAt('Find order 8 | Waiting …');
  await expect.poll(countStoredTools, POLLING).toBe(1);
  await killIn('find 8');
  held.tool.resolve();
  shown.push('Find order 8 | Teapot');

  // In mid-answer. The page has seen the words of the killed call, and must take them back.
  if (isDisturbed) {
    await expectPage('A lost thought.', 'These words are ');
    await killAndSkipLease(deployed, pool);
  }
  await reloadAt('Shall I ');
  held.words.resolve();
  shown.push('Shall I refund both?');

  // Two approvals in one answer.
  const cards = (...states: string[]) =>
    states.map((state, index) => `Refund 34 € for order ${7 + index} | ${state}`);
  await waitUntilReady(page);
  await reloadAt(...cards('Yes | No', 'Yes | No'));
  await page.getByRole('button', { name: 'Yes' }).first().click();
  await page.getByRole('button', { name: 'No' }).last().click();

  // In the approved tool.
  await expect.poll(() => calls.at(-1)?.name, POLLING).toBe('refund 7');
  await reloadAt(...cards('Waiting …', 'Declined'));
  await killIn('refund 7');
  held.refund.resolve();
  shown.push(...cards('Paid', 'Declined'), 'One refund is on its way.');
  await expectPage();
  await waitUntilReady(page);

  // The prompt of the next turn comes from the saved messages.
  await send(page, 'Thank you.');
  await expectPage('Thank you.', 'You are welcome.');
  await waitUntilReady(page);
  const html = await page.locator('section').innerHTML();
  const { rows } = await pool.query<{ messages: unknown }>(
    'select messages from chats where id = $1',
    [new URL(page.url()).hash.slice(1)],
  );
  const saved = numberIds(rows[0]?.messages);
  const outcome = { html, saved, lastPrompt: numberIds(model.requests.at(-1)) };

  // The saved messages alone give the same page.
  await page.reload();
  await expectPage('Thank you.', 'You are welcome.');
  return { outcome, calls, turns: model.turns() };
}

const LETTER = 'Dear Ada, we are sorry.';
const PHOTO = 'https://upload.wikimedia.org/pot.png';

function scriptLetter({ script }: Stage, ...drafts: Reply[]): void {
  const calls = [{ name: 'writeLetter', input: { subject: 'Sorry', facts: 'Broken.' } }];
  const replies = [{ text: 'At once.', calls }, ...drafts, { text: 'Here it is.' }];
  script.reply = () => replies.shift() ?? { text: 'One call too many.' };
}

async function askForLetter(stage: Stage, isDisturbed: boolean) {
  const { model, pool, deployed, openChat } = stage;
  const rest = Promise.withResolvers<void>();
  const draft: Reply = { text: LETTER, beforeWord: (at) => (at === 2 ? rest.promise : undefined) };
  scriptLetter(stage, ...(isDisturbed ? [NEVER_FINISHED] : []), draft);
  const { page, expectParts } = await openChat();
  const expectLetter = (text: string) =>
    expect
      .poll(() => page.locator('h2, details p').allTextContents(), POLLING)
      .toEqual(['A short title', text]);
  const readPage = async () => {
    await expectParts('A letter.', 'At once.', 'Write a letter | Sorry', 'Here it is.');
    await waitUntilReady(page);
    await expectLetter(LETTER);
    return await page.locator('section').innerHTML();
  };
  await page.route(PHOTO, (route) => route.abort());
  await page.getByLabel('Model').selectOption('Thorough');
  await page.getByLabel('Photo').fill(PHOTO);
  await send(page, 'A letter.');
  if (isDisturbed) {
    await expectLetter('These words are ');
    await killAndSkipLease(deployed, pool);
    await expectLetter('Dear Ada, ');
    await page.reload();
  }
  await expectLetter('Dear Ada, ');
  rest.resolve();
  const html = await readPage();
  expect(html).toMatch(/Thorough · [1-9]\d* tokens/);
  expect(JSON.stringify(model.requests.at(-1))).toContain(PHOTO);
  await page.reload();
  expect(await readPage()).toBe(html);

  await pool.query('update chat_usage set turns = 50');
  await send(page, 'One more.');
  await page.getByText('You have used your 50 messages').waitFor();
  const { rows } = await pool.query<{ messages: UIMessage[] }>(
    'select messages from chats where id = $1',
    [new URL(page.url()).hash.slice(1)],
  );
  const answer = rows[0]?.messages.at(-1);
  return { html, parts: numberIds(answer?.parts), metadata: numberIds(answer?.metadata) };
}

/** Replaces each random id by the number of its first appearance, so what refers to what is still compared. */
function numberIds(value: unknown): unknown {
  const random = /[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}|(?<="(?:id|sourceId)":")\w{16}(?=")/g;
  const text = JSON.stringify(value);
  const ids = [...new Set(text.match(random))];
  return JSON.parse(text.replaceAll(random, (id) => `#${ids.indexOf(id)}`));
}
