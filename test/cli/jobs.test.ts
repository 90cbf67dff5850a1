import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { uuidv7 } from 'uuidv7';
import { afterAll, describe, expect, test } from 'vitest';

import type { ApiResult } from '../../shared/client/connection.ts';
import { claim, claimBatch, complete, fail } from '../../shared/client/leases.ts';
import { defineJob } from '../../shared/handlers/define-job.ts';
import type { Job, JobPage } from '../../shared/jobs/schemas.ts';
import { startJob } from '../api/support/steps.ts';
import { useApp } from '../support/app.ts';
import { withCli } from '../support/with-cli.ts';

const cli = await withCli(
  await useApp({ jobs: [defineJob({ type: 'email.welcome', run: () => null })] }),
);
const folder = mkdtempSync(join(tmpdir(), 'leasehold-cli-'));
afterAll(async () => {
  rmSync(folder, { recursive: true, force: true });
});

type Enqueued = ApiResult<'enqueueJob'>;

const add = async (queue: string, ...more: readonly string[]): Promise<string> =>
  (await cli.json<Enqueued>(['enqueue', 'try', ...more, '--queue', queue])).id;

describe('enqueue', () => {
  test('adds a job with all its options', async () => {
    const id = uuidv7();
    const options = `--id ${id} --priority high --delay 15m --max-attempts 7 --escalate-after 2 --tag a --tag b
      --ordering-key k --dedup-key d --header source=shell=1 --schema-version 3`;
    const result = await cli.run([
      'enqueue',
      'email.welcome',
      '{"to":"ada@example.com"}',
      ...options.split(/\s+/),
    ]);
    expect(result).toMatchObject({ code: 0, err: '' });
    expect(result.out).toMatch(new RegExp(`^${id}  created; email.welcome, due in 1[45] min`));
    expect(await cli.client.api.getJob({ id })).toMatchObject({
      type: 'email.welcome',
      payload: { to: 'ada@example.com' },
      priority: 'high',
      max_attempts: 7,
      tags: ['a', 'b'],
      ordering_key: 'k',
      dedup_key: 'd',
      headers: { source: 'shell=1' },
      schema_version: 3,
      created_by: 'cli-tests',
    });
    const { rows } = await cli.app.database.pool.query(
      'select escalate_after from leasehold.jobs where id = $1',
      [id],
    );
    expect(rows).toEqual([{ escalate_after: 2 }]);
  });

  test('the same id again does not add a second job', async () => {
    const id = uuidv7();
    expect(await add('repeat', '1', '--id', id)).toBe(id);
    const result = await cli.run(['enqueue', 'try', '1', '--queue', 'repeat', '--id', id]);
    expect(result.out).toContain('already exists');
    const other = await cli.run(['enqueue', 'try', '2', '--queue', 'repeat', '--id', id]);
    expect(other).toMatchObject({ code: 1, out: '' });
    expect(other.err).toContain('code job_id_conflict, request ');
  });

  test('takes the payload from a file or standard input', async () => {
    writeFileSync(join(folder, 'payload.json'), '{"from":"file"}');
    const result = await cli.run(['enqueue', 'try', '@payload.json', '--json'], {
      folder,
    });
    const { id } = JSON.parse(result.out) as Enqueued;
    expect((await cli.client.api.getJob({ id }))?.payload).toEqual({ from: 'file' });
    const piped = await cli.run(['enqueue', 'try', '-', '--json'], { stdin: '[1, 2]' });
    const second = JSON.parse(piped.out) as Enqueued;
    expect((await cli.client.api.getJob({ id: second.id }))?.payload).toEqual([1, 2]);
  });

  test.each([
    [['enqueue', 't', '{"a":1,"a":2}'], /The payload cannot be sent as JSON: a /],
    [['enqueue', 't', '{'], /The payload cannot be sent as JSON/],
    [['enqueue', 't', '@nowhere.json'], /nowhere\.json cannot be read \(ENOENT\)/],
    [['enqueue', 't', '1', '--delay', 'soon'], /--delay.*a duration/],
    [['enqueue', 't', '1', '--max-attempts', '101'], /whole number from 1 to 100/],
    [['enqueue', 't', '1', '--header', 'x'], /name=value/],
    [['enqueue'], /missing required argument 'type'/],
    [['enqueue', 't', '1', '2'], /too many arguments/],
  ])('%j is wrong usage, and no request is sent', async (args, reason) => {
    const before = cli.requests.length;
    const result = await cli.run(args);
    expect(result).toMatchObject({ code: 2, out: '' });
    expect(result.err).toMatch(reason);
    expect(cli.requests.length).toBe(before);
  });

  test('a refused job names each invalid field', async () => {
    const result = await cli.run(['enqueue', 't', '1', '--queue', ' spaces ']);
    expect(result).toMatchObject({ code: 1, out: '' });
    expect(result.err).toMatch(
      /\n {2}queue: must be 1 to 128 characters.*\n {2}code invalid_request/s,
    );
    const json = await cli.run(['enqueue', 't', '1', '--queue', ' spaces ', '--json']);
    expect(json).toMatchObject({ code: 1, out: '' });
    expect(JSON.parse(json.err)).toMatchObject({
      error: { code: 'invalid_request', status: 400, problems: [{ path: 'queue' }] },
    });
  });

  test('--wait waits until the job ends, and exits by its outcome', async () => {
    const running = cli.run(['enqueue', 'waited', '1', '--wait', '20']);
    const { jobs } = await claimBatch(cli.client, 'waited', { wait: 20 });
    if (jobs[0] === undefined) throw new Error('nothing to claim');
    await complete(cli.client, jobs[0], { result: 'done' });
    expect(await running).toMatchObject({ code: 0 });
  });

  test('a misspelt job type is stored with a warning', async () => {
    expect(await cli.run(['enqueue', 'email.welcme'])).toMatchObject({
      code: 0,
      err: 'email.welcme: No handler in this app. Did you mean "email.welcome"?\n',
    });
    // This token may not read the types.
    const blind = await cli.run(['enqueue', 'email.welcme'], { scope: 'enqueue' });
    expect(blind).toMatchObject({ code: 0, err: '' });
  });
});

describe('get', () => {
  test('shows a job, with its payload only on request', async () => {
    const id = await add('private', '{"card":"4111-1111-1111-1111"}');
    const result = await cli.run(['get', id]);
    expect(result).toMatchObject({ code: 0, err: '' });
    expect(result.out).toContain('Not shown: payload, headers');
    expect(result.out).not.toContain('4111-1111-1111-1111');
    expect((await cli.run(['get', id, '--payload'])).out).toContain(
      '"card": "4111-1111-1111-1111"',
    );
    expect(await cli.json<Job>(['get', id])).toEqual(await cli.client.api.getJob({ id }));
  });

  test('shows attempts and their errors', async () => {
    const id = await add('failing', '1');
    const claimed = await claim(cli.client, 'failing');
    if (claimed === undefined) throw new Error('nothing to claim');
    await fail(cli.client, claimed, {
      error: { code: 'no_route', message: 'No route to host' },
    });
    const { out } = await cli.run(['get', id]);
    expect(out).toMatch(/Attempts\n#.*\n1 +failed +cli-tests .*No route to host/);
  });

  test('shows no error that the job has got past', async () => {
    const id = await add('recovered', '1');
    const lease = `from leasehold.job_state where job_id = $1`;
    const query = (text: string) => cli.app.database.pool.query(text, [id]);
    const claimed = await claim(cli.client, 'recovered');
    await fail(cli.client, claimed, { error: { code: 'no_route', message: 'No route to host' } });
    expect((await cli.run(['get', id])).out).toMatch(/\nerror +No route to host/);
    await query(`select leasehold.edit_job($1, now(), null, 'test')`);
    await claim(cli.client, 'recovered');
    await query(
      `select leasehold.wait(job_id, owner, fencing_token, '[{"name": "rest", "kind": "sleep", "timeout_ms": 60000}]') ${lease}`,
    );
    expect((await cli.run(['get', id])).out).not.toMatch(/\nerror /);
    expect((await cli.run(['list', '--queue', 'recovered'])).out).not.toContain('No route');
  });

  test('shows steps, and their results only with --payload', async () => {
    const job = await startJob(cli.app, 'asking');
    await job.save('load', 'secret');
    const id = await job.ask();
    const { out } = await cli.run(['get', job.id]);
    expect(out).toMatch(
      new RegExp(`load +step +done.*\ndiscount +question +open .* question ${id}`),
    );
    expect(out).not.toContain('secret');
    expect((await cli.run(['get', job.id, '--payload'])).out).toContain('"secret"');
    expect((await cli.run(['list', '--state', 'escalated'])).out).toContain('10 %? (yes | no)');
  });

  test('exits with 3 for an unknown job, and with 5 when the wait is over', async () => {
    const none = await cli.run(['get', uuidv7()]);
    expect(none).toMatchObject({ code: 3, out: '' });
    expect(none.err).toMatch(/There is no job .*, or your token has no access to it\./);
    const id = await add('slow', '1');
    expect(await cli.run(['get', id, '--wait', '1'])).toMatchObject({ code: 5 });
    await cli.client.cancel(id);
    expect(await cli.run(['get', id, '--wait', '1'])).toMatchObject({ code: 1 });
  });

  test('text from a job cannot send control characters to the terminal', async () => {
    const evil = '\u001b[2J\u009b31m\u202erm -rf';
    const id = await add('evil', JSON.stringify({ [evil]: evil }));
    const claimed = await claim(cli.client, 'evil');
    if (claimed === undefined) throw new Error('nothing to claim');
    // Stored by SQL, because the API would clean the text.
    await cli.app.database.pool.query(
      `select leasehold.fail($1, 'cli-tests', $2, $3, p_class => 'permanent')`,
      [id, claimed.fencing_token, JSON.stringify({ code: 'x', message: evil })],
    );
    const shown = await cli.run(['get', id, '--payload']);
    expect(shown.out.split('\\u001b[2J\\u009b31m\\u202erm -rf').length).toBeGreaterThan(2);
    for (const args of [
      ['get', id, '--payload'],
      ['get', id, '--json'],
      ['list', '--queue', 'evil'],
      ['api', 'get-job', id],
      ['api', 'list-dead-jobs'],
    ]) {
      const { out } = await cli.run(args);
      expect(out).toContain('u202erm -rf');
      expect(out.replaceAll('\n', '')).not.toMatch(/[\p{Cc}\u202e]/u);
    }
    expect((await cli.json<Job>(['get', id])).payload).toEqual({ [evil]: evil });
  });
});

describe('list', () => {
  test('reads further pages until it has --limit jobs', async () => {
    const jobs = Array.from({ length: 230 }, (_, payload) => ({
      queue: 'many',
      type: 'x',
      payload,
    }));
    await cli.client.api.enqueueJobs({ jobs });
    const first = await cli.run(['list', '--queue', 'many', '--limit', '10']);
    expect(first.out.trimEnd().split('\n')).toHaveLength(11);
    expect(first.err).toMatch(/^To see more jobs, use --all, or --cursor [0-9a-f-]{36}\n$/);
    const page = await cli.json<JobPage>(['list', '--queue', 'many', '--limit', '210']);
    expect(page.jobs).toHaveLength(210);
    const rest = await cli.json<JobPage>([
      'list',
      '--queue',
      'many',
      '--cursor',
      page.next_cursor ?? '',
      '--all',
    ]);
    expect(rest.jobs).toHaveLength(20);
    expect(rest.next_cursor).toBeNull();
  });

  test('filters jobs, and says when none match', async () => {
    await add('filtered', '1', '--tag', 'yes');
    await add('filtered', '2');
    const { jobs } = await cli.json<JobPage>([
      'list',
      '--queue',
      'filtered',
      '--tag',
      'yes',
      '--state',
      'queued',
      '--type',
      'try',
    ]);
    expect(jobs).toHaveLength(1);
    expect(await cli.run(['list', '--tag', 'nowhere'])).toEqual({
      code: 0,
      out: '',
      err: 'No jobs match.\n',
    });
  });

  test('passes its words to the search, and --since to the filter', async () => {
    const id = await add('searched', '{"customer_id":"cus_4711"}');
    await add('searched', '{"customer_id":"cus_1"}');
    const args = ['list', 'try', 'customer_id:cus_4711', '--since', 'yesterday'];
    expect((await cli.json<JobPage>(args)).jobs).toMatchObject([{ id }]);
    const later = { now: () => Date.now() + 3 * 86_400_000 };
    expect((await cli.json<JobPage>(args, later)).jobs).toEqual([]);
  });

  test("reads the filters and pasted text of the dashboard's search", async () => {
    const id = await add('pasted', '{"customer":"Linh Nguyễn","crates":6}');
    await add('elsewhere', '{"customer":"Linh Nguyễn","crates":6}');
    for (const words of [[], ['nguyen,'], ['since:30', 'min'], ['"crates": 6']]) {
      const { jobs } = await cli.json<JobPage>(['list', 'queue:pasted', ...words]);
      expect({ words, jobs }).toMatchObject({ jobs: [{ id }] });
    }
  });

  test('fits the width of the terminal, and uses colours only there', async () => {
    const long = 'a-queue-with-a-name-that-is-rather-long-for-a-terminal-of-few-columns';
    await add(long, '1', '--delay', '1h');
    const wide = await cli.run(['list', '--queue', long]);
    expect(wide.out).toContain(long);
    const narrow = await cli.run(['list', '--queue', long], { columns: 110 });
    expect(narrow.out).toContain('…');
    expect(Math.max(...narrow.out.split('\n').map((line) => line.length))).toBeLessThanOrEqual(110);
    const id = await add('coloured', '1');
    await cli.client.cancel(id);
    const list = ['list', '--queue', 'coloured'];
    const gray = '\u001b[90mcancelled';
    expect((await cli.run(list, { colours: true })).out).toContain(gray);
    expect((await cli.run(list)).out).not.toContain('\u001b');
    for (const [args, env] of [
      [[...list, '--no-color'], {}],
      [[...list, '--json'], {}],
      [list, { NO_COLOR: '1' }],
    ] as const) {
      expect((await cli.run(args, { colours: true, env })).out).not.toContain('\u001b');
    }
  });
});

test('logs shows what a job has logged, with its fields', async () => {
  const id = await add('logged', '1');
  const { fencing_token = '' } = (await claim(cli.client, 'logged')) ?? {};
  const value = { message: 'Card declined', fields: { order: 17, by: 'bank' } };
  const chunks = [{ seq: 1, kind: 'log' as const, name: 'warn' as const, value }];
  await cli.client.api.appendOutput({ id, fencing_token, chunks });
  expect((await cli.run(['logs', id])).out).toMatch(
    /warn +Card declined +(order=17 ?|by=bank ?){2}\n/,
  );
});

describe('cancel', () => {
  test('cancels a job, and reports one that has ended already', async () => {
    const id = await add('called-off', '1');
    expect(await cli.run(['cancel', id, '--reason', 'no more'])).toMatchObject({
      code: 0,
      out: 'Cancelled.\n',
    });
    expect(await cli.client.api.getJob({ id })).toMatchObject({
      state: 'cancelled',
      reason: 'no more',
    });
    const done = await add('done', '1');
    const claimed = await claim(cli.client, 'done');
    if (claimed !== undefined) await complete(cli.client, claimed);
    const late = await cli.run(['cancel', done, '--json']);
    expect(late.code).toBe(1);
    expect(JSON.parse(late.err)).toMatchObject({ error: { code: 'already_ended' } });
    expect(await cli.run(['cancel', uuidv7()])).toMatchObject({ code: 3 });
  });

  test('it also cancels the children', async () => {
    const job = await startJob(cli.app, 'parent');
    const [id = ''] = await job.spawn('mails', ['mails']);
    await cli.run(['cancel', job.id]);
    expect(await cli.client.api.getJob({ id })).toMatchObject({ state: 'cancelled' });
  });

  test('with a filter, it cancels all jobs that match', async () => {
    const job = await startJob(cli.app, 'emptied');
    await job.spawn('mails', ['mails']);
    for (const wrong of [[], [job.id, '--queue', 'emptied']])
      expect(await cli.run(['cancel', ...wrong])).toMatchObject({ code: 2 });
    expect(await cli.run(['cancel', '--queue', 'emtpied'])).toMatchObject({ code: 3 });
    expect(await cli.run(['cancel', '--queue', 'emptied'])).toMatchObject({
      out: 'Cancelled 1 job.\n',
    });
  });
});
