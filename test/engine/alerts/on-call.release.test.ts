/** An app produces each kind of problem. The dashboard, `status`, `doctor`, `onAlert` and a monitor must see it begin and end. */
import type { Browser } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { processInOrder } from '../../../functions/inbox.ts';
import {
  defineEvent,
  defineJob,
  PermanentError,
  unchecked,
} from '../../../functions/package/index.ts';
import type { Alert, Job, JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { relay } from '../../../functions/package/relay.ts';
import { PROBLEM_KINDS } from '../../../shared/health/problems.ts';
import { LEASEHOLD_AUTH_SECRET } from '../../support/app.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { launchChromium, withBrowser } from '../../dashboard/browser/support/chromium.ts';
import { createApp, type App } from './support/app.ts';

const db = await useDatabase({ clock: 'shared' });

interface Incident {
  readonly words: RegExp;
  /** If the alert has other words, because it quotes no text that a caller has chosen. */
  readonly alertWords?: RegExp;
  /** Who tells a person. Without a worker, only the monitor can. */
  readonly toldBy: 'onAlert' | 'monitor' | 'both';
  /** Causes the problem, and returns its remedy. */
  begin(app: App): Promise<() => unknown>;
}

let isDown = true;
const run = (): void => undefined;
const send = (): void => {
  if (isDown) throw new Error('connect ECONNREFUSED');
};
const mail = defineJob({ type: 'mail', run });
const charge = defineJob({
  type: 'charge',
  run: () => {
    if (isDown) throw new PermanentError('The card was declined.', { code: 'declined' });
  },
});

const INCIDENTS: Record<Exclude<Alert['kind'], 'database'>, Incident> = {
  not_adopted: {
    words: /This database is a copy or a restore/,
    toldBy: 'both',
    begin: async (app) => {
      await app.deploy([mail]);
      await app.pool.query(
        `update leasehold.installation set environment = 'test', original = 'another'`,
      );
      return () => app.pool.query(`select leasehold.adopt('test', false)`);
    },
  },
  failing: {
    words: /sync has been failing/,
    toldBy: 'both',
    begin: async (app) => {
      const sync = defineJob({
        type: 'sync',
        run: () => {
          if (isDown) throw new Error('connect ECONNREFUSED');
        },
      });
      const jobs = await app.deploy([sync]);
      await jobs.enqueue([sync.job(), sync.job()]);
      return () => jobs.enqueue(sync);
    },
  },
  no_worker: {
    words: /No job has started for .* in mail/,
    toldBy: 'monitor',
    begin: async (app) => {
      await (await app.deploy([mail])).enqueue(mail);
      return run;
    },
  },
  missed_schedule: {
    words: /schedule report is .* overdue/,
    toldBy: 'monitor',
    begin: async (app) => {
      await app.deploy([defineJob({ type: 'report', cron: '* * * * *', run })]);
      return run;
    },
  },
  no_success: {
    words: /backup has not succeeded/,
    toldBy: 'both',
    begin: async (app) => {
      const backup = defineJob({ type: 'backup', expectSuccessEvery: '1 h', run });
      const jobs = await app.deploy([backup]);
      await app.skip('1 h');
      return () => jobs.enqueue(backup);
    },
  },
  unknown_type: {
    words: /handler for invite in mail/,
    alertWords: /handler for a job type in mail/,
    toldBy: 'both',
    begin: async (app) => {
      const invite = defineJob({ type: 'invite', queue: 'mail', run });
      await (await app.deploy([mail])).enqueue(invite);
      return () => app.deploy([mail, invite]);
    },
  },
  waiting_for_code: {
    words: /1 job is waiting for other code.*"bill".*"invoice"/,
    alertWords: /1 job is waiting for other code, the oldest \(order\) for [^"]*$/,
    toldBy: 'both',
    begin: async (app) => {
      const deploy = (version: string, name: string) => {
        const order = defineJob({
          type: 'order',
          run: (_, ctx) => ctx.step(name, run).then(() => ctx.waitFor('paid')),
        });
        return app.deploy([order], { version }).then((jobs) => ({ jobs, order }));
      };
      const { jobs, order } = await deploy('1', 'invoice');
      const { id } = await jobs.enqueue(order);
      await jobs.runDue();
      await (await deploy('2', 'bill')).jobs.sendSignal(id, 'paid');
      return () => deploy('1', 'invoice');
    },
  },
  missing_listener: {
    words: /for the listener crm.* npx leasehold remove-listener/,
    toldBy: 'onAlert',
    begin: async (app) => {
      const placed = defineEvent({ type: 'placed' });
      const crm = defineJob({ type: 'crm', on: [placed], run });
      await app.deploy([mail, crm]);
      await app.skip('4 min');
      await (await app.deploy([mail])).publish(placed);
      return () => app.deploy([mail, crm]);
    },
  },
  app_conflict: {
    words: /The apps "office" and "" both define mail/,
    toldBy: 'both',
    begin: async (app) => {
      await app.pool.query(
        `select leasehold.resolve_declarations('office', '{}', '{}', '', 180, null, '{"mail": "mail", "fax": "fax"}')`,
      );
      await app.deploy([mail]);
      return () => app.pool.query(`select leasehold.rename_app('office', '')`);
    },
  },
  stuck_relay: {
    words: /1 event is unpublished/,
    toldBy: 'both',
    begin: async (app) => {
      const receiver = await startLoopbackServer();
      onTestFinished(() => receiver.close());
      receiver.serve((_, response) => response.writeHead(isDown ? 503 : 204).end());
      const secrets = [`whsec_${btoa(LEASEHOLD_AUTH_SECRET)}`];
      await app.deploy([mail], {
        use: [relay({ url: receiver.url('/'), secrets, allowHttp: true })],
      });
      await app.pool.query(
        `select leasehold.append_event(leasehold.new_job_id(), 'order', '1', 'order.paid', '{}')`,
      );
      return run;
    },
  },
  inbox_gap: {
    words: /1 received event is waiting for an earlier version/,
    toldBy: 'onAlert',
    begin: async (app) => {
      await app.deploy([mail]);
      const deliver = (version: number) => {
        const event = { id: `e${version}`, aggregateType: 'account', aggregateId: '7', version };
        return processInOrder(
          app.pool,
          { consumer: 'ledger', sender: 'bank', event },
          async () => undefined,
        );
      };
      await deliver(2);
      return () => deliver(1);
    },
  },
  quarantined: {
    words: /broken rows in mail/,
    toldBy: 'onAlert',
    begin: async (app) => {
      const jobs = await app.deploy([mail]);
      const { id } = await jobs.enqueue(mail);
      await app.pool.query(
        `alter table leasehold.job_state add check (job_id <> '${id}' or claim_id is null)`,
      );
      return () => jobs.cancel(id);
    },
  },
  blocked_key: {
    words: /key is blocked in charge/,
    toldBy: 'onAlert',
    begin: async (app) => {
      const jobs = await app.deploy([charge]);
      const { id } = await jobs.enqueue(charge, undefined, { orderingKey: 'ada' });
      await jobs.enqueue(charge, undefined, { orderingKey: 'ada' });
      return () => jobs.retry(id);
    },
  },
  dead_children: {
    words: /dead children in order/,
    toldBy: 'onAlert',
    begin: async (app) => {
      let children: string[] = [];
      const order = defineJob({
        type: 'order',
        run: async (_, ctx) => {
          children = await ctx.spawn('pay', [charge.job()]);
          await ctx.join('pay', { onDeadChild: 'wait' });
        },
      });
      const jobs = await app.deploy([order, charge]);
      await jobs.enqueue(order);
      return () => jobs.retry(children);
    },
  },
  stuck_undo: {
    words: /1 undo is dead in charge/,
    toldBy: 'onAlert',
    begin: async (app) => {
      const order = defineJob({
        type: 'order',
        run: async (_, ctx) => {
          await ctx.step('credit', () => 1, { undo: charge.job() });
          await ctx.waitFor('reply');
        },
      });
      const jobs = await app.deploy([order, charge]);
      const { id } = await jobs.enqueue(order);
      await jobs.runDue();
      await jobs.cancel(id);
      return async () => jobs.cancel((await jobs.list(charge)).jobs, { state: 'dead' });
    },
  },
  stalled: {
    words: /stalled until a wait ends in offer/,
    toldBy: 'onAlert',
    begin: async (app) => {
      const offer = defineJob({ type: 'offer', run: (_, ctx) => ctx.waitFor('reply') });
      const jobs = await app.deploy([offer]);
      const { id } = await jobs.enqueue(offer);
      await jobs.runDue();
      await app.pool.query('select leasehold.record_stall($1, 1)', [id]);
      return () => jobs.sendSignal(id, 'reply');
    },
  },
  dead: {
    words: /1 job is dead in charge/,
    toldBy: 'onAlert',
    begin: async (app) => {
      const jobs = await app.deploy([charge]);
      const { id } = await jobs.enqueue(charge);
      return () => jobs.cancel(id, { state: 'dead' });
    },
  },
  late: {
    words: /video is .* behind/,
    toldBy: 'both',
    begin: async (app) => {
      const [started, ended] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
      const video = defineJob({
        type: 'video',
        concurrency: 1,
        lease: '10 min',
        run: () => {
          started.resolve();
          return ended.promise;
        },
      });
      await (await app.deploy([video])).enqueue([video.job(), video.job()]);
      const busy = leasehold({ jobs: [video], database: app.pool }).runDue();
      const finish = async (): Promise<void> => {
        ended.resolve();
        await busy;
      };
      onTestFinished(finish);
      await started.promise;
      return finish;
    },
  },
  check_failed: {
    words: /A health check is failing/,
    toldBy: 'both',
    begin: async (app) => {
      await app.deploy([mail]);
      await app.pool.query('alter function leasehold.stuck_undos rename to broken');
      let repaired: Promise<unknown> | undefined;
      const repair = async () => {
        await (repaired ??= app.pool.query(
          'alter function leasehold.broken rename to stuck_undos',
        ));
      };
      onTestFinished(repair);
      return repair;
    },
  },
  unanswered: {
    words: /needs a person in refund/,
    toldBy: 'onAlert',
    begin: async (app) => {
      const refund = defineJob({ type: 'refund', run: (_, ctx) => ctx.askPerson('ok', 'Refund?') });
      const jobs = await app.deploy([refund]);
      const { id } = await jobs.enqueue(refund);
      return () => jobs.answer(id, 'ok', 'yes');
    },
  },
  missing_permission: {
    words: /lacks the permission events:DescribeEventBus/,
    toldBy: 'onAlert',
    begin: async (app) => {
      await app.deploy([mail]);
      const note = (isDenied: boolean) =>
        app.pool.query(`select leasehold.note_permission('events:DescribeEventBus', $1)`, [
          isDenied,
        ]);
      await note(true);
      return () => note(false);
    },
  },
  ambiguous_cron: {
    words: /schedule report runs on seven days of the month and also on a weekday/,
    alertWords: /schedule for a job runs on seven days of the month/,
    toldBy: 'onAlert',
    begin: async (app) => {
      const jobs = await app.deploy([mail]);
      await jobs.schedules.upsert('report', mail, { cron: '0 9 1 * *' });
      // Only an earlier release could store this line.
      await app.pool.query(`update leasehold.schedules set cron = '0 9 1-7 * 1'`);
      return () => jobs.schedules.upsert('report', mail, { cron: '0 9 * * MON#1' });
    },
  },
};

const times = <Item>(count: number, create: (at: number) => Item): Item[] =>
  Array.from({ length: count }, (_, at) => create(at));
const ONCE = { maxAttempts: 1 };

/** `traffic` comes every 30 seconds, before and after the remedy. */
type Scene = (app: App) => Promise<{ traffic?: () => Promise<unknown>; remedy?: () => unknown }>;

async function steady(app: App, job: Job<string, number>, count: number) {
  const jobs = await app.deploy([job]);
  return { traffic: () => jobs.enqueue(times(count, (at) => job.job(at))) };
}
const numbered = { schema: unchecked<number>() };

const OUTCOMES: [title: string, kind: Alert['kind'], words: RegExp, Scene][] = [
  [
    'a rare tool fails in each turn that uses it',
    'failing',
    /chat started failing .* caught errors in (\d+) of \1 steps/,
    (app) =>
      steady(
        app,
        defineJob({
          type: 'chat',
          ...numbered,
          run: async ({ id, payload }, ctx) => {
            await ctx.step('model 1', run);
            if (payload === 0) await ctx.step(`weather for ${id}`, send, ONCE).catch(run);
          },
        }),
        6,
      ),
  ],
  [
    'most jobs expire',
    'failing',
    /push started failing .* jobs have expired/,
    async (app) => {
      const push = defineJob({
        type: 'push',
        expiresIn: '10 s',
        rateLimit: { units: 2, per: '20 s' },
        run,
      });
      const jobs = await app.deploy([push]);
      return { traffic: () => jobs.enqueue(times(isDown ? 10 : 1, () => push.job())) };
    },
  ],
  [
    'a wrong key kills all jobs beside an old dead one',
    'failing',
    /turn started failing .* jobs have died/,
    async (app) => {
      const turn = defineJob({
        type: 'turn',
        ...numbered,
        run: ({ payload }) => {
          if (isDown)
            throw new PermanentError('No.', { code: payload < 0 ? 'rejected' : 'bad_key' });
        },
      });
      const jobs = await app.deploy([turn]);
      await jobs.enqueue(turn, -1);
      await app.work();
      const remedy = async () => {
        expect(app.alerts.filter(({ kind }) => kind === 'dead')).toMatchObject([
          {},
          { message: expect.stringContaining('Jobs are dying from a new error') as unknown },
        ]);
        await jobs.retry((await jobs.list({ state: 'dead' })).jobs.map(({ id }) => id));
      };
      return { ...(await steady(app, turn, 3)), remedy };
    },
  ],
  [
    'one tenant of twenty fails',
    'failing',
    /of sync keep failing while others succeed. All jobs with (?:1 key|the key "<!here> 7") are failing/,
    (app) =>
      steady(
        app,
        defineJob({
          type: 'sync',
          ...numbered,
          backoff: '1 min',
          fairShare: (at) => `<!here> ${at}`,
          run: ({ payload }) => payload === 7 && send(),
        }),
        20,
      ),
  ],
  [
    'jobs wait behind handlers that hang',
    'late',
    /import is .* 98 jobs are waiting for a key/,
    async (app) => {
      const ended = Promise.withResolvers<void>();
      let started = 0;
      const job = defineJob({
        type: 'import',
        ...numbered,
        lease: '10 min',
        orderingKey: (at) => `k${at % 2}`,
        run: () => ((started += 1), ended.promise),
      });
      await (await steady(app, job, 100)).traffic();
      const busy = leasehold({ jobs: [job], database: app.pool }).runDue();
      const remedy = async () => {
        await (ended.resolve(), busy);
      };
      onTestFinished(remedy);
      await expect.poll(() => started).toBe(2);
      return { remedy };
    },
  ],
  [
    'a signal never comes',
    'late',
    /order is missing its SLA: 26 jobs are late/,
    async (app) => {
      const order = defineJob({ type: 'order', sla: '1 h', run: (_, ctx) => ctx.waitFor('paid') });
      const jobs = await app.deploy([order]);
      const added = await jobs.enqueue(times(26, () => order.job()));
      await app.work();
      expect(app.alerts.filter(({ queues }) => queues.includes('order'))).toEqual([]);
      await app.skip('55 min');
      return { remedy: () => Promise.all(added.map(({ id }) => jobs.sendSignal(id, 'paid'))) };
    },
  ],
  [
    'a queue was left paused',
    'late',
    /mail is missing its SLA: 32 jobs are late/,
    async (app) => {
      const jobs = await app.deploy([mail], { queues: { mail: { sla: '2 min' } } });
      await jobs.queues.pause(mail);
      await jobs.enqueue(times(32, () => mail.job()));
      return { remedy: () => jobs.queues.resume(mail) };
    },
  ],
];

const CALM: [title: string, Scene][] = [
  ...[1, 4, 20].map((count): [string, Scene] => [
    `30 % of attempts that fail, with ${count} jobs in 30 s`,
    (app) => {
      let state = count;
      const random = () => (state = (state * 48_271 + 11) % 2_147_483_647) / 2_147_483_647;
      times(5, random);
      return steady(
        app,
        defineJob({ type: 'flaky', ...numbered, run: () => random() < 0.3 && send() }),
        count,
      );
    },
  ]),
  [
    'a newsletter of 100,000 mails behind its rate limit',
    async (app) => {
      await (
        await steady(
          app,
          defineJob({ type: 'news', ...numbered, rateLimit: { units: 20, per: '1 min' }, run }),
          100_000,
        )
      ).traffic();
      return {};
    },
  ],
  [
    'workflows that sleep for a week',
    async (app) => {
      await (
        await steady(
          app,
          defineJob({ type: 'trial', ...numbered, run: (_, ctx) => ctx.sleep('trial', '7 days') }),
          20,
        )
      ).traffic();
      await app.work();
      await advanceClock(app.pool, '6 days');
      return {};
    },
  ],
  [
    'a fallback that catches one step in fifty',
    (app) => {
      let calls = 0;
      return steady(
        app,
        defineJob({
          type: 'quote',
          ...numbered,
          run: (_, ctx) =>
            ctx.step('live', () => (calls += 1) % 50 === 0 && send(), ONCE).catch(run),
        }),
        15,
      );
    },
  ],
];

/** The outcomes in which most of the work goes on. */
const PARTIAL = /rare tool|one tenant/;

test.for(PROBLEM_KINDS)('amid noise, %s has its severity within 5 minutes', async (kind) => {
  const app = await createApp(db, { hasNoise: true });
  const { toldBy, words, alertWords = words } = INCIDENTS[kind];
  isDown = true;
  await INCIDENTS[kind].begin(app);
  await (toldBy === 'monitor' ? advanceClock(app.pool, '5 min') : app.work());
  expect(await app.readMonitor()).toBe(toldBy === 'onAlert' ? 200 : 503);
  // A refused app runs none of its jobs, so its other queues stand still too.
  const pages = kind === 'app_conflict' ? [{ kind }, { kind: 'no_worker' }] : [{ kind }];
  expect(app.getPages()).toMatchObject(toldBy === 'both' ? pages : []);
  expect(app.alerts.some(({ message }) => alertWords.test(message))).toBe(toldBy !== 'monitor');
});

test.for(OUTCOMES)('amid noise, %s', async ([title, kind, words, begin]) => {
  const app = await createApp(db, { hasNoise: true });
  isDown = true;
  await app.work((await begin(app)).traffic);
  expect(app.alerts.map(({ message }) => message).join()).toMatch(words);
  expect(app.getPages()).toMatchObject(PARTIAL.test(title) ? [] : [{ kind }]);
  expect(await app.readMonitor()).toBe(PARTIAL.test(title) ? 200 : 503);
});

withBrowser('on call', () => {
  let browser: Browser;
  beforeAll(async () => void (browser = await launchChromium()));
  afterAll(() => browser.close());

  test.for(PROBLEM_KINDS)('all surfaces name %s within 5 minutes, and its end', async (kind) => {
    const incident = INCIDENTS[kind];
    const { words, alertWords = words, toldBy } = incident;
    const named: unknown = expect.stringMatching(words);
    const app = await createApp(db);
    const told = () => app.alerts.filter((alert) => alert.kind === kind);
    isDown = true;
    const remedy = await incident.begin(app);
    await (toldBy === 'monitor' ? advanceClock(app.pool, '5 min') : app.work());
    expect(await app.readSurfaces(browser)).toEqual({
      headline: named,
      status: named,
      doctor: named,
      doctorExit: 1,
      monitor: toldBy === 'onAlert' ? 200 : 503,
    });
    const message: unknown = expect.stringMatching(alertWords);
    const link: unknown = expect.stringContaining(`${app.url}/`);
    const firing =
      toldBy === 'monitor'
        ? []
        : [
            {
              status: 'firing',
              message,
              url: link,
            },
          ];
    expect(told()).toMatchObject(firing);

    isDown = false;
    await remedy();
    await app.work();
    const after = await app.readSurfaces(browser);
    expect(JSON.stringify(after)).not.toMatch(words);
    expect(after).toEqual({ ...after, doctorExit: 0, monitor: 200 });
    // A worker that returns may still see the problem, and then tells of it.
    const statuses = told()
      .map(({ status }) => status)
      .join();
    expect(statuses).toMatch(toldBy === 'monitor' ? /^(?:firing,resolved)?$/ : /^firing,resolved$/);
  });

  test.for<[string, number, (ctx: JobContext) => Promise<unknown>]>([
    ['with retries of its own', Infinity, (ctx) => ctx.step('send', send, { backoff: '20 s' })],
    [
      'after many waits',
      Infinity,
      async (ctx) => {
        for (const name of 'abcde') await ctx.call(name, mail, undefined);
        await ctx.step('send', send);
      },
    ],
    [
      'beside a wait that ends',
      4,
      (ctx) => Promise.all([ctx.step('send', send), ctx.sleep('nap', '150 s')]),
    ],
  ])('an outage shows in a step %s', async ([, most, work]) => {
    const app = await createApp(db);
    const sync = defineJob({ type: 'sync', run: (_, ctx) => work(ctx) });
    const jobs = await app.deploy([sync, mail]);
    let added = 0;
    isDown = true;
    await app.work(async () => (added += 1) <= most && jobs.enqueue(sync));
    expect(app.alerts).toMatchObject([{ kind: 'failing', status: 'firing' }]);
    expect((await app.readSurfaces(browser)).status).toMatch(/sync has been failing for [3-5] min/);
    isDown = false;
    await app.work(() => jobs.enqueue(sync));
    await app.work();
    expect(app.alerts).toMatchObject([{ status: 'firing' }, { status: 'resolved' }]);
  });

  for (const [title, kind, words, begin] of OUTCOMES)
    test(`${title}: all surfaces name it within 5 minutes, and its end`, async () => {
      const app = await createApp(db);
      const named: unknown = expect.stringMatching(words);
      const told = () => app.alerts.filter((alert) => alert.kind === kind);
      isDown = true;
      const { traffic, remedy } = await begin(app);
      await app.work(traffic);
      expect(await app.readSurfaces(browser)).toMatchObject({
        headline: named,
        doctor: named,
        doctorExit: 1,
      });
      expect(told()).toMatchObject([{ status: 'firing', message: named }]);
      isDown = false;
      await remedy?.();
      await app.work(traffic);
      expect(await app.readSurfaces(browser)).toMatchObject({ doctorExit: 0, monitor: 200 });
      await app.work(traffic);
      expect(told()[1]?.message).toMatch(
        /^Resolved after .* Jobs since it began: [1-9]\d* succeeded/,
      );
      expect(JSON.stringify(app.alerts)).not.toMatch(/here/);
      expect(app.alerts.map(({ message }) => message).join()).not.toMatch(/weather/);
    }, 180_000);

  test.for(CALM)('nothing is raised by %s', { timeout: 180_000 }, async ([, begin]) => {
    const app = await createApp(db);
    isDown = true;
    const { traffic } = await begin(app);
    for (const _ of 'ab') await app.work(traffic);
    expect(app.alerts).toEqual([]);
    expect(await app.readSurfaces(browser)).toMatchObject({ doctorExit: 0, monitor: 200 });
  });

  test('a queue with 2 % of failed attempts raises nothing', async () => {
    const app = await createApp(db);
    let attempts = 0;
    const flaky = defineJob({
      type: 'flaky',
      run: () => {
        attempts += 1;
        if (attempts % 50 === 0) throw new Error('timeout');
      },
    });
    const jobs = await app.deploy([flaky]);
    await app.work(() => jobs.enqueue(Array.from({ length: 50 }, () => flaky.job())));
    expect(attempts).toBeGreaterThan(500);
    expect(await app.readSurfaces(browser)).toMatchObject({ doctorExit: 0, monitor: 200 });
    expect(app.alerts).toEqual([]);
  });
});
