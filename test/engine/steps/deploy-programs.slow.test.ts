/**
 * Programs as people write them meet a deploy: plainly and behind a wrapper, with a `version` and
 * without. All of a table's programs share one app and one queue, as neighbours do.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { beforeEach, describe, expect, test } from 'vitest';

import { defineEvent, defineJob, unchecked } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'running' });

/** What a job has done, and the rows of its app. `day` counts from 1, and the deploy is on day 2. */
interface World {
  did: string[];
}
type Handler = (job: { payload: string }, ctx: JobContext) => unknown;
type Programs = Record<string, readonly [before: Handler, after?: Handler]>;

let worlds: Record<string, World>;
let day: number;
beforeEach(() => void (worlds = {}));
const did = ({ payload }: { payload: string }) => worlds[payload]!.did;
const note = (job: { payload: string }, what: string) => () => void did(job).push(what);
const unsent = (job: { payload: string }) =>
  (day === 1 ? [1, 2] : [1, 2, 3]).filter((id) => !did(job).includes(`mail ${id}`));
const failOnDay1 = (work: () => void) => () => {
  work();
  if (day === 1) throw new Error('No reply.');
};
const paid = defineEvent({ type: 'paid', schema: unchecked<string>(), key: (id) => id });
const settled = defineEvent({ type: 'settled', schema: unchecked<string>(), key: (id) => id });
/** A bound function has no text, which is less than any wrapper or minifier leaves. */
const wrap = (run: Handler): Handler => run.bind(undefined);

/** Runs each program for five days, and returns how its job ended and what it did. */
async function live(programs: Programs, isWrapped: boolean, versions: readonly string[]) {
  const boot = (at: number) => {
    const list = Object.entries(programs).map(([type, [before, after = before]]) => {
      const run = at === 0 ? before : after;
      const common = { type, queue: 'flows', schema: unchecked<string>() };
      return defineJob({ ...common, run: isWrapped ? wrap(run) : run });
    });
    const options = { database: db.pool, logger: new RecordingLog(), suspendGrace: '0 s' as const };
    return { list, jobs: leasehold({ ...options, jobs: list, version: versions[at] }) };
  };
  const { list, jobs } = boot(0);
  const ids: Record<string, string> = {};
  for (const job of list) {
    worlds[job.type] = { did: [] };
    ids[job.type] = (await jobs.enqueue(job, job.type)).id;
    await jobs.sendSignal(ids[job.type]!, 'approved');
    await jobs.publish(paid, job.type);
  }
  for (day = 1; day <= 5; day += 1) {
    // Each day has a new process.
    await boot(day === 1 ? 0 : 1).jobs.runDue({ concurrency: 50 });
    await advanceClock(db.pool, '25 hours');
  }
  const ends: Record<string, string> = {};
  for (const [type, id] of Object.entries(ids)) {
    const waiting = await jobs.count({ type, waitsForCode: 'step_not_reached' });
    const job = await jobs.get(id);
    const end =
      waiting.total > 0 ? 'stopped' : job?.state === 'dead' ? job.error?.code : job?.state;
    ends[type] = `${end}: ${worlds[type]!.did.join(', ')}`;
  }
  return ends;
}

const WAYS = [
  { how: 'plain, with a version', isWrapped: false, versions: ['1', '2'] },
  { how: 'plain, without one', isWrapped: false, versions: [] },
  { how: 'wrapped, with a version', isWrapped: true, versions: ['1', '2'] },
  { how: 'wrapped, without one', isWrapped: true, versions: [] },
];

const chargeHelper = (job: { payload: string }, ctx: JobContext) =>
  ctx.step(day === 1 ? 'charge' : 'pay', note(job, 'charge'));
const chargeName = () => (day === 1 ? 'charge' : 'pay');

describe.each(WAYS)('$how', ({ isWrapped, versions }) => {
  test('no rename repeats work, or waits in silence', async () => {
    const programs: Programs = {
      step: [
        (job, ctx) =>
          ctx.step('charge', note(job, 'charge')).then(() => ctx.sleep('rest', '1 day')),
        (job, ctx) => ctx.step('pay', note(job, 'charge')).then(() => ctx.sleep('rest', '1 day')),
      ],
      helper: [(job, ctx) => chargeHelper(job, ctx).then(() => ctx.sleep('rest', '1 day'))],
      constant: [
        async (job, ctx) => {
          const name = chargeName();
          await ctx.step(name, note(job, 'charge'));
          await ctx.sleep('rest', '1 day');
        },
      ],
      backoff: [
        (job, ctx) => ctx.step('charge', failOnDay1(note(job, 'try'))),
        (job, ctx) => ctx.step('pay', failOnDay1(note(job, 'try'))),
      ],
      transaction: [
        async (job, ctx) => {
          await ctx.transaction('book', db.pool, async () => void did(job).push('book'));
          await ctx.sleep('rest', '1 day');
        },
        async (job, ctx) => {
          await ctx.transaction('post', db.pool, async () => void did(job).push('book'));
          await ctx.sleep('rest', '1 day');
        },
      ],
      signal: [
        (_, ctx) => ctx.waitFor('approved').then(() => ctx.sleep('rest', '1 day')),
        (_, ctx) => ctx.waitFor('accepted').then(() => ctx.sleep('rest', '1 day')),
      ],
      event: [
        async ({ payload: key }, ctx) => {
          const event = day === 1 ? paid : settled;
          await ctx.waitFor(event, { key });
          await ctx.sleep('rest', '1 day');
        },
      ],
      open: [(_, ctx) => ctx.sleep('nap', '1 day'), (_, ctx) => ctx.sleep('doze', '1 day')],
      sleep: [
        (_, ctx) => ctx.sleep('nap', '0 s').then(() => ctx.sleep('rest', '1 day')),
        (_, ctx) => ctx.sleep('doze', '0 s').then(() => ctx.sleep('rest', '1 day')),
      ],
    };
    expect(await live(programs, isWrapped, versions)).toEqual({
      step: 'stopped: charge',
      helper: 'stopped: charge',
      constant: 'stopped: charge',
      backoff: 'stopped: try',
      transaction: 'stopped: book',
      signal: 'stopped: ',
      event: 'stopped: ',
      open: 'stopped: ',
      sleep: 'stopped: ',
    });
  });

  test('deterministic programs, and marked or harmless edits, go on', async () => {
    const programs: Programs = {
      branches: [
        (job, ctx) =>
          Promise.all(
            [150, 5].map(async (ms) => {
              await delay(day === 1 ? 0 : ms);
              await ctx.step(`a ${ms}`, note(job, 'a'));
              await ctx.sleep(`rest ${ms}`, '1 day');
              await ctx.step(`b ${ms}`, note(job, 'b'));
            }),
          ),
      ],
      retry: [
        async (job, ctx) => {
          await ctx.waitFor('approved');
          await ctx.step('charge', failOnDay1(note(job, 'try')));
        },
      ],
      loser: [
        async (job, ctx) => {
          await Promise.race([
            ctx.step('ask', failOnDay1(note(job, 'ask'))),
            ctx.sleep('limit', '0 s'),
          ]);
          await ctx.sleep('rest', '1 day');
          await ctx.step('tell', note(job, 'tell'));
        },
      ],
      loop: [
        (job, ctx) =>
          ctx.loop('days', 1, async (at, it) => {
            await it.step('nag', note(job, `nag ${at}`));
            await it.sleep('rest', '1 day');
            return at < 3 ? at + 1 : undefined;
          }),
      ],
      renamed: [
        (job, ctx) => ctx.step('charge', failOnDay1(note(job, 'try'))),
        (job, ctx) => ctx.step('pay', note(job, 'pay'), { renamedFrom: 'charge' }),
      ],
      inserted: [
        (job, ctx) => ctx.step('a', note(job, 'a')).then(() => ctx.sleep('rest', '1 day')),
        async (job, ctx) => {
          await ctx.step('x', note(job, 'x'), { inserted: true });
          await ctx.sleep('nap', '1 day', { inserted: true });
          await ctx.step('a', note(job, 'a'));
          await ctx.sleep('rest', '1 day');
        },
      ],
      removed: [
        async (job, ctx) => {
          for (const name of ['a', 'b', 'c', 'd']) await ctx.step(name, note(job, name));
          await ctx.sleep('rest', '1 day');
        },
        async (job, ctx) => {
          for (const name of ['b', 'd']) await ctx.step(name, note(job, name));
          await ctx.sleep('rest', '1 day');
          await ctx.step('e', note(job, 'e'));
        },
      ],
    };
    const { loser, ...others } = await live(programs, isWrapped, versions);
    expect(loser).toMatch(/^succeeded: (?:ask, )*tell$/);
    expect(others).toEqual({
      branches: 'succeeded: a, a, b, b',
      retry: 'succeeded: try, try',
      loop: 'succeeded: nag 1, nag 2, nag 3',
      renamed: 'succeeded: try, pay',
      inserted: 'succeeded: a, x',
      removed: 'succeeded: a, b, c, d, e',
    });
  });

  test('a handler that reads outside of steps stops before other work, but may leave out waits', async () => {
    const programs: Programs = {
      unsent: [
        async (job, ctx) => {
          for (const id of unsent(job)) await ctx.step(`mail ${id}`, note(job, `mail ${id}`));
          await ctx.sleep('rest', '1 day');
        },
      ],
      poll: [
        async (job, { step, sleep }) => {
          for (let at = 1; day < 3; at += 1) {
            await step(`remind ${at}`, note(job, `remind ${at}`));
            await sleep(`rest ${at}`, '1 day');
          }
          await step('ship', note(job, 'ship'));
        },
      ],
      event: [
        async (job, ctx) => {
          for (const id of unsent(job)) await ctx.step(`mail ${id}`, note(job, `mail ${id}`));
          await ctx.waitFor(paid, { key: job.payload });
          await ctx.sleep('rest', '1 day');
        },
      ],
      flag: [
        async (job, ctx) => {
          const bank = day === 1 ? 'a' : 'b';
          await ctx.step(`charge ${bank}`, note(job, `charge ${bank}`));
          await ctx.sleep('rest', '1 day');
        },
      ],
      due: [
        async (job, ctx) => {
          if (day === 1) await ctx.sleep('due', '1 day');
          await ctx.waitFor('approved');
          await ctx.step('ship', note(job, 'ship'));
          await ctx.sleep('rest', '1 day');
        },
      ],
      paid: [
        async (job, ctx) => {
          for (let at = 1; day < 3; at += 1) await ctx.sleep(`rest ${at}`, '1 day');
          await ctx.step('ship', note(job, 'ship'));
          await ctx.sleep('rest', '1 day');
        },
      ],
    };
    expect(await live(programs, isWrapped, versions)).toEqual({
      unsent: 'stopped: mail 1, mail 2',
      event: 'stopped: mail 1, mail 2',
      poll: 'stopped: remind 1, remind 2',
      flag: 'stopped: charge a',
      due: 'succeeded: ship',
      paid: 'succeeded: ship',
    });
  });

  test('a mark that was left in the code ships no refunded order', async () => {
    const programs: Programs = {
      order: [
        async (job, ctx) => {
          await ctx.step('charge', note(job, 'charge'));
          try {
            failOnDay1(() => undefined)();
          } catch (error) {
            await ctx.step('refund', note(job, 'refund'));
            throw error;
          }
          await ctx.step('ship', note(job, 'ship'), { inserted: true });
        },
      ],
    };
    expect(await live(programs, isWrapped, versions)).toEqual({
      order: 'branch_changed: charge, refund',
    });
  });
});
