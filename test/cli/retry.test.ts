import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { defineJob, PermanentError } from '../../functions/package/index.ts';
import { leasehold } from '../../functions/package/node.ts';
import { claim, fail } from '../../shared/client/leases.ts';
import { MAX_RESOLVED_JOBS } from '../../shared/lib/limits.ts';
import { dieAfterUndo } from '../api/support/steps.ts';
import { useApp } from '../support/app.ts';
import { advanceAllClocks } from '../support/clock.ts';
import { waitForStableLog } from '../support/stable-log.ts';
import { withCli } from '../support/with-cli.ts';

const app = await useApp();
const cli = await withCli(app);

/** Adds jobs and lets each fail permanently. Returns their ids. */
async function addDeadJobs(queue: string, count: number): Promise<string[]> {
  const ids: string[] = [];
  for (let i = 0; i < count; i += 1) {
    const { id } = await cli.client.enqueue('try', i, { queue });
    const claimed = await claim(cli.client, queue);
    if (claimed === undefined) throw new Error('nothing to claim');
    const error = { code: 'no_such_user', message: `No user ${i}` };
    await fail(cli.client, claimed, { error, class: 'permanent' });
    ids.push(id);
  }
  return ids;
}

const stateOf = async (id: string): Promise<string | undefined> =>
  (await cli.client.api.getJob({ id }))?.state;
const withReason = ['--reason', 'the user is back'];

test('rerun previews a backfill, and its id makes it safe to repeat', async () => {
  const sync = defineJob({ type: 'sync', run: () => undefined });
  const jobs = leasehold({ jobs: [sync], database: app.database.pool });
  await jobs.enqueue([sync.job(), sync.job()]);
  await jobs.runDue();
  await advanceAllClocks(app.database.pool, '1 min');
  const command = ['rerun', '--succeeded', 'sync', '--per-second', '1'];
  expect((await cli.run([...command, '--dry-run'])).out).toMatch(
    /^Matching: 2 jobs\. 2 would run again\.\nThe last one is due at /,
  );
  expect((await cli.run([...command, ...withReason])).err).toContain('--expect <count> or --yes');
  const first = await cli.run([...command, ...withReason, '--yes']);
  expect(first.out).toMatch(/^Added 2 jobs\./);
  const id = first.err.trim().slice(-36);
  expect((await cli.run([...command, ...withReason, '--expect', '2', '--id', id])).code).toBe(0);
  expect((await jobs.count(sync)).total).toBe(4);
});

describe('retry', () => {
  test('retries a job by its short id', async () => {
    const [back = ''] = await addDeadJobs('chosen', 1);
    expect(await cli.run(['retry', back.slice(-8), ...withReason])).toEqual({
      code: 0,
      out: 'Retried 1 job.\n',
      err: '',
    });
    expect(await stateOf(back)).toBe('queued');
  });

  test('exits with 1 when some jobs could not be changed, and names them', async () => {
    const [id = ''] = await addDeadJobs('some', 1);
    const other = uuidv7();
    const result = await cli.run(['retry', id, other, ...withReason]);
    expect(result.code).toBe(1);
    expect(result.out).toMatch(new RegExp(`^Retried 1 job\\.\nNOT CHANGED.*\n${other} +not_found`));
  });

  test('a filter changes exactly the expected number of jobs, or none', async () => {
    const ids = await addDeadJobs('filtered', 3);
    const filter = ['retry', '--queue', 'filtered', '--error', 'no_such_user'];
    const dry = await cli.run([...filter, '--dry-run']);
    expect(dry).toMatchObject({ code: 0 });
    expect(dry.out).toContain('3 would be retried.\n');
    for (const id of ids) expect(dry.out).toContain(id);
    const wrong = await cli.run([...filter, '--expect', '2', ...withReason]);
    expect(wrong.code).toBe(1);
    expect(wrong.err).toContain('count_mismatch');
    expect(await Promise.all(ids.map(stateOf))).toEqual(['dead', 'dead', 'dead']);
    const right = await cli.run([...filter, '--expect', '3', '--per-second', '1', ...withReason]);
    expect(right).toMatchObject({ code: 0, out: 'Retried 3 jobs.\n' });
    const jobs = await Promise.all(ids.map(async (id) => await cli.client.api.getJob({ id })));
    // The later two become due within seconds.
    expect(jobs.map((job) => job?.state).join()).toMatch(/^queued(?:,queued|,scheduled){2}$/);
    expect(new Set(jobs.map((job) => job?.run_at)).size).toBe(3);
  });

  test('retries a group that is too large for one call', async () => {
    const { sql } = cli.app.deps();
    await sql.query(
      `select leasehold.enqueue(leasehold.new_job_id(), 'many', 't', '1') from generate_series(0, $1::int)`,
      [MAX_RESOLVED_JOBS],
    );
    await sql.query(
      `update leasehold.job_state set lane = 8, stop_reason = 'permanent_failure', stopped_at = run_at,
         error = '{"code": "outage"}' where queue = 'many'`,
      [],
    );
    const { out } = await cli.run(['retry', '--error', 'outage', '--yes', ...withReason]);
    expect(out).toBe(`Retried ${MAX_RESOLVED_JOBS + 1} jobs.\n`);
  });

  test('asks for confirmation, and changes nothing after a no', async () => {
    const [id = ''] = await addDeadJobs('asked', 1);
    const retryAsked = ['retry', '--queue', 'asked', ...withReason];
    const withoutTerminal = await cli.run(retryAsked);
    expect(withoutTerminal).toMatchObject({ code: 2, out: '' });
    expect(withoutTerminal.err).toContain('--expect');
    const no = await cli.run(retryAsked, { answer: '' });
    expect(no).toMatchObject({ code: 1, out: '' });
    expect(cli.questions).toEqual(['Retry 1 job (queue asked)? [y/N] ']);
    expect(await stateOf(id)).toBe('dead');
    expect(await cli.run(retryAsked, { answer: 'y' })).toMatchObject({ code: 0 });
    expect(await stateOf(id)).toBe('queued');
  });

  test.each([
    [['retry', ...withReason], /Pass either job ids or a filter/],
    [['retry', uuidv7(), '--queue', 'q', ...withReason], /Pass either/],
    [['retry', uuidv7()], /--reason/],
    [['retry', uuidv7(), '--yes', ...withReason], /need a filter/],
    [['retry', '--queue', 'q', '--from-step', 's', ...withReason], /needs job ids/],
  ])('%j is wrong usage, and no request is sent', async (args, reason) => {
    const before = cli.requests.length;
    const result = await cli.run(args);
    expect(result).toMatchObject({ code: 2, out: '' });
    expect(result.err).toMatch(reason);
    expect(cli.requests.length).toBe(before);
  });

  test('passes --from-step on', async () => {
    const [id = ''] = await addDeadJobs('stepped', 1);
    const { err } = await cli.run(['retry', id, '--from-step', 'label', ...withReason]);
    expect(err).toMatch(/Warning: with --from-step.*no step/s);
  });

  test('after a rollback, it names the steps that would repeat, and the command for that', async () => {
    const other = defineJob({ type: 'other', run: () => undefined });
    const saga = defineJob({
      type: 'saga',
      run: async (_job, ctx) => {
        await ctx.step('charge', () => 1, { undo: other.job() });
        await ctx.enqueue('send invoice', other);
        throw new PermanentError('Sold out.');
      },
    });
    const jobs = leasehold({
      jobs: [saga, other],
      database: cli.app.database.pool,
      logger: cli.app.log,
    });
    const { id } = await jobs.enqueue(saga);
    await jobs.runDue();
    const advice = /take effect again: send invoice\..*--from-step 'send invoice'/s;
    expect((await cli.run(['get', id])).out).toMatch(advice);
    expect((await cli.run(['retry', id, ...withReason])).out).toMatch(advice);
    expect((await cli.run(['retry', id, '--from-step', 'send invoice', ...withReason])).code).toBe(
      0,
    );
  });

  test('after an undo, it says why it is refused, and both ways out work', async () => {
    const [first, second] = [
      await dieAfterUndo(cli.app, 'undone'),
      await dieAfterUndo(cli.app, 'undone'),
    ];
    const shown = await cli.run(['get', first]);
    expect(shown.out).toMatch(
      /a retry +would be rejected.* ship failed\..*ship +step +failed \(caught\)/s,
    );
    const refused = await cli.run(['retry', first, ...withReason]);
    expect(refused.code).toBe(1);
    expect(refused.out).toMatch(/error_handled.*leasehold rerun/s);

    expect(await cli.run(['retry', first, '--anyway', ...withReason])).toEqual({
      code: 0,
      out: 'Retried 1 job.\n',
      err: expect.stringContaining('Warning: with --anyway') as unknown,
    });
    const { out } = await cli.run(['rerun', second.slice(-8), ...withReason]);
    const added = (await cli.client.api.getJob({ id: second }))?.replaced_by;
    expect(out).toBe(`Added job ${added}, which replaces ${second}.\n`);
  });

  test('a misspelt error code fails with a suggestion, although no job matches', async () => {
    await addDeadJobs('misspelt', 1);
    await waitForStableLog(cli.app.deps().sql);
    for (const command of [['list'], ['retry', '--yes', ...withReason]]) {
      const { code, err } = await cli.run([...command, '--error', 'no_such_usr']);
      expect([code, err]).toEqual([3, expect.stringContaining('Did you mean "no_such_user"?')]);
    }
  });
});
