/** What the API and the command line say about a job that does not get on. */
import { expect, test } from 'vitest';

import { startJob } from '../api/support/steps.ts';
import { addJob, claimJob, report } from '../api/support/pull.ts';
import { useApp } from '../support/app.ts';
import { advanceClock, readClock } from '../support/clock.ts';
import { withCli } from '../support/with-cli.ts';

const cli = await withCli(await useApp());

const pass = (seconds: number) => advanceClock(cli.app.database.pool, seconds * 1000);
const beat = (id: string, step: number, progress?: string) =>
  cli.app.database.pool.query(`select leasehold.heartbeat($1, 'route-tests', 1, $2, $3, 600)`, [
    id,
    step,
    progress,
  ]);

async function show(...args: string[]): Promise<string> {
  const now = await readClock(cli.app.database.pool);
  return (await cli.run(args, { now: () => now + 100 })).out;
}

test('an attempt that has lost its worker is the same before and after another worker comes', async () => {
  const { api } = cli.client;
  const { id, read } = await startJob(cli.app, 'crash');
  await addJob(cli.app, 'untouched');
  const listLost = async () => (await api.listJobs({ lease: 'expired' })).jobs.map((job) => job.id);
  await beat(id, 1);
  await pass(300);
  await beat(id, 2);
  await pass(60);
  const chunks = [{ seq: 1, kind: 'log', name: 'info', value: { message: 'Pass 2' } }];
  await cli.app.call('POST', `/v1/leases/${id}/output`, { body: { fencing_token: '1', chunks } });
  expect(await read()).toMatchObject({ attempts: [], lost_worker: null });
  expect(await listLost()).toEqual([]);

  await pass(900);
  const { attempts } = await read();
  expect(attempts.map(({ run_ms }) => Math.round(run_ms / 1000))).toEqual([360]);
  expect(await listLost()).toEqual([id]);
  expect(await show('get', id)).toMatch(/1 +stopped reporting +route-tests/);
  expect(await show('list', '--queue', 'crash')).toContain('route-tests stopped reporting 15 min');
  expect(await show('logs', id)).toMatch(/ATTEMPT.*\n\S+ +1 .*Pass 2/);

  expect(await claimJob(cli.app, 'crash')).toMatchObject({ id });
  expect(await read()).toMatchObject({
    lost_worker: null,
    attempts: [{ ...attempts[0], retry_at: expect.any(String) as unknown }],
  });
});

test.each(['output', 'heartbeat'])(
  'progress by %s stands still until it has a new value',
  async (way) => {
    const { id } = await startJob(cli.app, way);
    async function send(seq: number, text: string): Promise<void> {
      await beat(id, seq, way === 'heartbeat' ? text : undefined);
      const body = { fencing_token: '1', chunks: [{ seq, kind: 'progress', value: { text } }] };
      if (way === 'output') await cli.app.call('POST', `/v1/leases/${id}/output`, { body });
    }
    await send(1, 'frame 7');
    await pass(420);
    await send(2, 'frame 7');
    expect(await show('get', id)).toContain('frame 7, unchanged for 7 min');
    await send(3, 'frame 8');
    expect(await show('get', id)).toContain('frame 8\n');
  },
);

test.each([
  ['wait', true],
  ['continue', false],
])('with onDeadChild %s, dead children hold up their parent: %s', async (mode, isHeld) => {
  const queue = `${mode}-parts`;
  const job = await startJob(cli.app, mode);
  await job.spawn('parts', [queue, queue, queue]);
  await job.join('parts', { on_dead_child: mode });
  for (let count = 0; count < 2; count += 1)
    await report(cli.app, await claimJob(cli.app, queue), 'fail', { class: 'permanent' });
  for (const text of [await show('get', job.id), await show('list', '--queue', mode)]) {
    expect(text.includes('2 children are dead. Retry or cancel them')).toBe(isHeld);
    expect(text).toContain('after its children');
    expect(text).not.toMatch(/in 36\d d|joined/);
  }
  const dead = await cli.client.api.listChildren({ id: job.id, step: 'parts', state: 'dead' });
  expect(dead.children).toHaveLength(2);
});
