/** A named `enqueue` or `publish` that is replayed with a longer list stops for a person. */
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
    await mailRows(ctx);
    await ctx.sleep('pause', '1 min');
  });
  rows = later;
  expect(await goOn(added)).toMatchObject({ state: 'succeeded' });
});

test('the test kit stops too', async () => {
  rows = [];
  script = async (ctx) => {
    rows.push(1);
    await mailRows(ctx);
    await ctx.sleep('pause', '1 min');
  };
  await expect(runOnce(flow)).rejects.toBeInstanceOf(Escalate);
});
