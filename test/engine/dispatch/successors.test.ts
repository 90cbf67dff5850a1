/** `leasehold.wake_successors` and its callers. No dispatcher runs here, so a job starts only if the one before it hands over. */
import { beforeEach, expect, test } from 'vitest';

import { defineJob, PermanentError, unchecked } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { answer } from '../../../shared/actions/jobs.ts';
import { createLoop } from '../../../shared/dispatch/loop.ts';
import { runTask } from '../../../shared/dispatch/tasks.ts';
import { afterCommit } from '../../../shared/dispatch/wake-ups.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock } from '../../support/clock.ts';

let run: (ctx: JobContext) => unknown;
let runChild: () => unknown;
const parent = defineJob({ type: 'parent', schema: unchecked(), run: (_, ctx) => run(ctx) });
const child = defineJob({ type: 'child', run: () => runChild() });
const app = await useApp({ jobs: [parent, child] });
const { pool } = app.database;
let statements: string[];
let failing: string | undefined;
const sql: Sql = {
  query: async (text, values, options) => {
    statements.push(String(/(?<=leasehold\.)\w+/.exec(text)));
    if (statements.at(-1) === failing) throw new Error('No response.');
    return await app.deps().sql.query(text, values, options);
  },
};

beforeEach(async () => {
  run = (ctx) => ctx.call('call', child);
  runChild = () => undefined;
  failing = undefined;
  statements = [];
});

async function add(key: string | null = null, count = 1): Promise<void> {
  await pool.query(
    `select leasehold.enqueue(leasehold.new_job_id(), 'parent', 'parent', '{}', p_ordering_key => $1)
     from generate_series(1, $2::int)`,
    [key, count],
  );
}

/** Runs one poked function. Returns whom it has woken: queues, and the dispatcher. */
async function poke(
  queue: string,
  platform = {},
  query: Sql['query'] = sql.query.bind(sql),
): Promise<string[]> {
  app.launched.length = app.wakes.length = 0;
  await runTask(app.deps({ sql: { query }, platform }), { task: 'work', queue });
  await app.backgroundDone();
  const queues = app.launched.map((task) => (task.task === 'work' ? task.queue : task.task));
  return app.wakes.some((at) => at <= Date.now()) ? [...queues, 'dispatcher'] : queues;
}

test('a call takes two more functions, six statements in a row, and no dispatcher', async () => {
  await add();
  expect(await poke('parent')).toEqual(['child']);
  expect(await poke('child')).toEqual(['parent']);
  expect(await poke('parent')).toEqual([]);
  // The first wait runs beside the claim of the child.
  expect(statements.slice(statements.indexOf('spawn')).join(' ')).toBe(
    'spawn wait claim_as_app complete wake_successors claim_as_app load_steps complete wake_successors',
  );
});

test('a parent that frees a limited slot leaves its own wake-up to a child that has just ended', async () => {
  await add();
  await pool.query('update leasehold.queues set concurrency = 5');
  const [hasChildEnded, hasParentAsked] = [
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
  ];
  const isQuestion = (text: string) => /leasehold\.(?:wake_successors|needs_dispatcher)/.test(text);
  const ofChild: Sql['query'] = async (text, values) => {
    if (isQuestion(text)) {
      hasChildEnded.resolve();
      await hasParentAsked.promise;
    }
    return await sql.query(text, values);
  };
  const ofParent: Sql['query'] = async (text, values) => {
    if (!isQuestion(text)) return await sql.query(text, values);
    await runTask(app.deps({ sql: { query: ofChild } }), { task: 'work', queue: 'child' });
    await hasChildEnded.promise;
    return await sql.query<never>(text, values).finally(hasParentAsked.resolve);
  };
  expect(await poke('parent', {}, ofParent)).toEqual(['child', 'parent']);
});

test.for([
  ['10 s', { kind: 'exact' }, 2],
  ['1 h', { kind: 'exact' }, 1],
  ['1 h', { kind: 'coarse', leaderWaitMs: 3000 }, 2],
] as const)(
  'a sleep of %s and its watchdog ask the timer %o for %i times',
  async ([time, wakeTimer, count]) => {
    run = (ctx) => ctx.sleep('nap', time);
    await add();
    await poke('parent', { wakeTimer });
    expect(app.wakes).toHaveLength(count);
  },
);

test('a sleep sets the timer itself if the timer has refused its watchdog', async () => {
  run = (ctx) => ctx.sleep('nap', '1 h');
  await add();
  const wakeAt = async (time: number, keep?: boolean): Promise<void> => {
    if (keep) throw new Error('Refused.');
    app.wakes.push(time);
  };
  await poke('parent', { wakeAt });
  expect(Math.max(...app.wakes)).toBeGreaterThan(Date.now() + 3_000_000);
});

test('a delayed child needs the dispatcher', async () => {
  run = (ctx) => ctx.call('call', child, undefined, { delay: '1 min' });
  await add();
  expect(await poke('parent')).toContain('dispatcher');
});

test('a child that two parents await pokes both', async () => {
  run = (ctx) => ctx.call('call', child, undefined, { uniqueKey: 'shared' });
  await add(null, 2);
  await poke('parent');
  await poke('parent');
  expect(await poke('child')).toEqual(['parent', 'parent']);
});

test('a dead child pokes its parent', async () => {
  runChild = () => Promise.reject(new PermanentError('No.'));
  await add();
  await poke('parent');
  expect(await poke('child')).toEqual(['parent', 'dispatcher']);
});

test('a death pokes the first undo, and that the next', { tags: 'slow' }, async () => {
  run = async (ctx) => {
    for (const name of ['a', 'b']) await ctx.step(name, () => 1, { undo: child.job() });
    throw new PermanentError('No.');
  };
  await add();
  expect(await poke('parent')).toEqual(['child', 'dispatcher']);
  expect(await poke('child')).toEqual(['child']);
  expect(await poke('child')).toEqual([]);
});

test('an answer pokes the job that has asked', async () => {
  run = (ctx) => ctx.askPerson('ok', 'May I?');
  await add();
  const { rows } = await pool.query<{ job_id: string }>('select job_id from leasehold.job_state');
  await poke('parent');
  const deps = app.deps();
  await answer(
    { ...deps, actor: 'maria', changed: (changed) => afterCommit(deps, changed) },
    { job: String(rows[0]?.job_id), name: 'ok', answer: 'yes' },
  );
  expect(app.launched).toEqual([{ task: 'work', queue: 'parent' }]);
});

test('a job pokes the next of its key, and the last one wakes nobody', async () => {
  run = () => undefined;
  await add('key', 2);
  // An old job without a key would be a sign of a backlog.
  await advanceClock(pool, '1 min');
  expect([await poke('parent'), await poke('parent')]).toEqual([['parent'], []]);
});

test("a key's next job is left to the dispatcher if it is locked", async () => {
  run = () => undefined;
  await add('key', 2);
  const client = await pool.connect();
  await client.query(
    `begin; select from leasehold.job_state where lane = leasehold.lane('parked') for update`,
  );
  const woken = await poke('parent');
  await client.query('rollback');
  client.release();
  expect(woken).toEqual(['dispatcher']);
});

test('a job that has completed itself, as in `finish`, pokes the next of its key', async () => {
  run = async () => {
    await pool.query(
      `select leasehold.complete(job_id, owner, fencing_token, p_raise => true)
     from leasehold.job_state where lane = leasehold.lane('leased')`,
    );
  };
  await add('key', 2);
  expect([await poke('parent'), await poke('parent')]).toEqual([['parent'], []]);
});

test("under a limit, the report itself finds the key's next job, and the last job wakes nobody", async () => {
  run = () => undefined;
  await add('key', 2);
  await pool.query('update leasehold.queues set concurrency = 5');
  expect(await poke('parent')).toEqual(['dispatcher']);
  expect(statements).not.toContain('wake_successors');
  expect(await poke('parent')).toEqual([]);
});

test.each([
  ['a success that leaves a backlog', () => Promise.all([add('a'), add('b')])],
  ['a death', () => Promise.reject(new PermanentError('No.'))],
  ['a sleep', (ctx: JobContext) => ctx.sleep('nap', '1 h')],
])('%s wakes the dispatcher only while no leader polls', async (_, handler) => {
  run = handler;
  const elect = 'select leasehold.elect_leader($1, $2, $3)';
  const lease = [JSON.stringify(app.deps().handlers.queues), crypto.randomUUID()];
  const woken: string[][] = [];
  for (const seconds of [5, 0]) {
    await pool.query(elect, [...lease, seconds]);
    await add(`key ${seconds}`);
    woken.push(await poke('parent', { wakeTimer: { kind: 'coarse', leaderWaitMs: 3000 } }));
  }
  expect(woken).toEqual([[], ['dispatcher']]);
});

test('a job that waits for a rate is left to the dispatcher', async () => {
  await add(null, 2);
  await pool.query('update leasehold.queues set rate_limit_units = 1, rate_limit_per_ms = 60000');
  await poke('parent');
  expect(await poke('child')).toEqual(['parent', 'dispatcher']);
});

test('no slot is passed on while other jobs wait for one', async () => {
  await add();
  await poke('parent');
  await add(null, 2);
  const deps = app.deps();
  app.launched.length = app.wakes.length = 0;
  const config = { ...deps.config, maxConcurrency: 2 };
  await runTask(
    { ...deps, config },
    { task: 'work', queue: 'child', launch_id: deps.ids.uuidv7() },
  );
  await app.backgroundDone();
  expect(app.launched).toEqual([]);
  expect(Math.min(...app.wakes)).toBeLessThanOrEqual(Date.now());
});

test('the dispatcher takes over if the parent is locked', async () => {
  await add();
  await poke('parent');
  const client = await pool.connect();
  await client.query(`begin; select from leasehold.job_state where queue = 'parent' for update`);
  const woken = await poke('child');
  await client.query('rollback');
  client.release();
  expect(woken).toEqual(['dispatcher']);
});

test('the dispatcher takes over if the statement fails', async () => {
  failing = 'wake_successors';
  await add();
  await poke('parent');
  expect(await poke('child')).toEqual(['dispatcher']);
});

let resumed: PromiseWithResolvers<string[]>;

/** Lets a process run the child of a waiting parent. Returns the statements until the call returns. */
async function resumeInProcess(query: Sql['query'] = sql.query.bind(sql)): Promise<string[]> {
  await add();
  await poke('parent');
  const sent: string[] = [];
  const record: Sql['query'] = async (text, values, options) => {
    const rows = await query(text, values, options);
    // The child's queue may get an empty claim, which holds nothing up.
    if (rows.length > 0 || values?.[0] !== 'child')
      sent.push(text.match(/(?<=leasehold\.)\w+(?=\()/g)?.join('+') ?? '');
    return rows as never[];
  };
  resumed = Promise.withResolvers<string[]>();
  run = (ctx) => ctx.call('call', child).then(() => resumed.resolve([...sent]));
  const loop = createLoop(app.deps({ sql: { query: record } }), {
    concurrency: 2,
    poll: async () => Date.now() + 60_000,
  });
  await loop.platform.launch([{ task: 'work', queue: 'child' }]);
  await resumed.promise;
  await loop.stop(5000);
  return await resumed.promise;
}

test('in a process, a call takes its spawn and four more statements, and no poll', async () => {
  expect(await resumeInProcess()).toEqual([
    'claim_as_app',
    'complete',
    'wake_parents+claim_after_report',
    'load_steps',
  ]);
});

const cut = () => Promise.reject(new Error('No response.'));
test.for<[string, (send: () => Promise<unknown>) => Promise<unknown>]>([
  ['is lost', cut],
  ['loses its response', (send) => send().then(cut)],
  ['arrives twice', (send) => send().then(send)],
  ['is slow to answer', (send) => send().then((rows) => resumed.promise.then(() => rows))],
  ['is slow to arrive', (send) => resumed.promise.then(send)],
])('a parent resumes once if the statement that wakes and claims it %s', async ([, fault]) => {
  await resumeInProcess((text, values, options) => {
    const send = () => sql.query(text, values, options);
    return (text.includes('claim_after_report') ? fault(send) : send()) as Promise<never[]>;
  });
  const { rows } = await pool.query(`select type from leasehold.job_events where type = 'claimed'`);
  expect(rows).toHaveLength(3);
});
