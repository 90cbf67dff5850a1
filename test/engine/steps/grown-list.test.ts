/** A `spawn`, or a named `enqueue` or `publish`, stops for a person if a replay's list is longer. */
// @module-tag slow
import { expect, test } from 'vitest';

import {
  defineEvent,
  defineJob,
  Escalate,
  PermanentError,
  unchecked,
} from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { NO_IDLE } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';
import { withJobs } from '../../support/with-jobs.ts';

const found = defineEvent({ type: 'found', schema: unchecked<number>() });
const mail = defineJob({ type: 'mail', on: [found] });
let script: Script;
const flow = defineJob({ type: 'flow', run: (_job, ctx) => script(ctx) });
const { app, jobs, work } = withJobs(await useApp({ jobs: [flow, mail] }));

let rows: number[];
const mailRows = (ctx: JobContext, name = 'mails') =>
  ctx.enqueue(
    name,
    rows.map((row) => mail.job(row)),
  );

const spawnRows = (ctx: JobContext) =>
  ctx.spawn(
    'mails',
    rows.map((row) => mail.job(row)),
  );

/** Runs the job up to its first sleep with three rows. */
async function begin(handler: Script) {
  [script, rows] = [handler, [1, 2, 3]];
  const added = await jobs.enqueue(flow);
  await work('flow', NO_IDLE);
  return added;
}

async function goOn(added: { id: string }) {
  await advanceAllClocks(app.database.pool, '1 h');
  await work('flow', NO_IDLE);
  return await jobs.get(added);
}

const STOPPED = { state: 'escalated', error: { code: 'list_grew' } };

test.each<[string, Script]>([
  ['enqueue', (ctx) => mailRows(ctx)],
  [
    'publish',
    (ctx) =>
      ctx.publish(
        'mails',
        rows.map((row) => found.event(row)),
      ),
  ],
  ['spawn', spawnRows],
  ['enqueue whose errors the handler catches', (ctx) => mailRows(ctx).catch(() => undefined)],
])('a longer list stops %s, until a person accepts the stored one', async (_call, add) => {
  const marked: number[][] = [];
  const added = await begin(async (ctx) => {
    await add(ctx);
    await ctx.sleep('pause', '1 min');
    await ctx.step('mark', () => void marked.push(rows));
    await ctx.sleep('another pause', '1 min');
  });
  rows = [1, 2, 3, 4];
  expect(await goOn(added)).toMatchObject(STOPPED);
  await jobs.retry(added);
  expect([await goOn(added), marked]).toMatchObject([STOPPED, []]);

  await jobs.retry(added, { anyway: true });
  expect(await goOn(added)).toMatchObject({ state: 'waiting' });
  expect(await goOn(added)).toMatchObject({ state: 'succeeded' });
  expect((await jobs.list(mail)).jobs).toHaveLength(3);
});

test('"Retry anyway" accepts one list at a time, also in a loop, and repeats no failed step', async () => {
  let charges = 0;
  const decline = () => Promise.reject(new PermanentError(`Declined ${(charges += 1)}.`));
  const added = await begin((ctx) =>
    ctx.loop('pages', 0, async (_page, page) => {
      await page.step('charge', decline).catch(() => undefined);
      await mailRows(page, 'first');
      await mailRows(page, 'second');
      await page.sleep('pause', '1 min');
      return page.end();
    }),
  );
  rows = [1, 2, 3, 4];
  for (const name of ['first', 'second']) {
    const { error } = (await goOn(added)) ?? {};
    expect(error?.message).toContain(`"pages/0/${name}": Its list has grown from 3 to 4`);
    await jobs.retry(added, { anyway: true });
  }
  expect([(await goOn(added))?.state, charges]).toEqual(['succeeded', 1]);
});

test.each([
  ['shorter, because its rows were marked', []],
  ['as long, with other payloads', [4, 5, 6]],
])('a list that is %s stops nothing', async (_how, later) => {
  const added = await begin(async (ctx) => {
    await mailRows(ctx, 'others');
    await spawnRows(ctx);
    await ctx.sleep('pause', '1 min');
  });
  rows = later;
  expect(await goOn(added)).toMatchObject({ state: 'succeeded' });
});

test('a spawn with more children than its row holds stops too', async () => {
  const added = await begin(async (ctx) => {
    const more = Array.from({ length: 1000 }, (_, row) => mail.job(row));
    const ids = await ctx.spawn('mails', [...more, ...rows.map((row) => mail.job(row))]);
    await ctx.sleep('pause', '1 min');
    return ids.length;
  });
  rows = [1, 2, 3, 4];
  expect(await goOn(added)).toMatchObject(STOPPED);
  await jobs.retry(added, { anyway: true });
  expect(await goOn(added)).toMatchObject({ state: 'succeeded', result: 1003 });
});

test('a list that the handler extends after its spawn stops nothing', async () => {
  const added = await begin(async (ctx) => {
    const list = [mail.job(1)];
    const spawning = ctx.spawn('mails', list);
    list.push(mail.job(2));
    await spawning;
    list.push(mail.job(3));
    await ctx.sleep('pause', '1 min');
  });
  expect(await goOn(added)).toMatchObject({ state: 'succeeded' });
});

test.each([mailRows, spawnRows])('the test kit stops too: %o', async (add) => {
  rows = [];
  script = async (ctx) => {
    rows.push(1);
    await add(ctx);
    await ctx.sleep('pause', '1 min');
  };
  await expect(runOnce(flow)).rejects.toBeInstanceOf(Escalate);
});
