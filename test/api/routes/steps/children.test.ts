import { describe, expect, test } from 'vitest';

import { dispatch } from '../../../../shared/dispatch/dispatcher.ts';
import type { Claim } from '../../../../shared/api/claims.ts';
import { useApp } from '../../../support/app.ts';
import type { CallOptions } from '../../../support/app.ts';
import { addJob, claimJob, readJob, report } from '../../support/pull.ts';
import { startJob } from '../../support/steps.ts';

const app = await useApp();

const post = (path: string, body: object, options?: CallOptions) =>
  app.call('POST', `/v1/${path}`, { body, ...options });

/** Makes a call, and runs the dispatcher if the call has asked for one at once. Returns whether it has. */
async function dispatchesAfter(call: () => Promise<unknown>): Promise<boolean> {
  await app.backgroundDone();
  app.wakes.length = 0;
  await call();
  await app.backgroundDone();
  const asked = app.wakes.some((at) => at <= Date.now());
  if (asked) await dispatch(app.deps());
  return asked;
}

async function parentOf(queue: string, options = {}) {
  const parent = await startJob(app, `parent-${queue}`);
  const [id = ''] = await parent.spawn('mails', [queue]);
  await parent.join('mails', options);
  return { parent, id };
}

/** Whether the parent waits before the call, and is due after it. */
async function wakes(parent: { readonly id: string }, call: () => Promise<unknown>) {
  const waits = async () => (await readJob(app, parent.id))['waiting_for'] !== null;
  const waited = await waits();
  await dispatchesAfter(call);
  return waited && !(await waits());
}

type Leased = Awaited<ReturnType<typeof claimJob>>;
const SUCCESSES = Object.entries({
  complete: (job: Leased) => report(app, job, 'complete'),
  batch: ({ id, fencing_token }: Leased) =>
    post('leases/complete', { reports: [{ id, fencing_token }] }),
});

describe('the parent continues after its last child', () => {
  test.each(SUCCESSES)('%s, also when repeated; other jobs cost no tick', async (queue, end) => {
    const { parent } = await parentOf(queue);
    const child = await claimJob(app, queue);
    expect(await wakes(parent, () => end(child))).toBe(true);
    expect(await dispatchesAfter(() => end(child))).toBe(true);
    await addJob(app, queue, { ordering_key: 'k' });
    const other = await claimJob(app, queue);
    expect(await dispatchesAfter(() => end(other))).toBe(false);
  });

  test('the child dies', async () => {
    const { parent } = await parentOf('dying');
    const child = await claimJob(app, 'dying');
    expect(await wakes(parent, () => report(app, child, 'fail', { class: 'permanent' }))).toBe(
      true,
    );
  });

  test.each([
    ['fail', {}],
    ['release', {}],
    ['snooze', { delay_seconds: 60 }],
    ['escalate', { question: 'Why?' }],
  ] as const)('%s of a child that was cancelled while it ran', async (verb, body) => {
    const { parent, id } = await parentOf(verb);
    const child = await claimJob(app, verb);
    await post('jobs/cancel', { job: id });
    expect(await wakes(parent, () => report(app, child, verb, body))).toBe(true);
  });

  test('the child is cancelled', async () => {
    const { parent, id } = await parentOf('cancelled');
    expect(await wakes(parent, () => post('jobs/cancel', { job: id }))).toBe(true);
  });

  test('the dead child is cancelled', async () => {
    const { parent, id } = await parentOf('given-up', { on_dead_child: 'wait' });
    const child = await claimJob(app, 'given-up');
    await dispatchesAfter(() => report(app, child, 'fail', { class: 'permanent' }));
    expect(
      await wakes(parent, () => post('jobs/cancel', { state: 'dead', jobs: [id], reason: 'r' })),
    ).toBe(true);
  });

  test('a person answers its question', async () => {
    const parent = await startJob(app, 'asking');
    const id = await parent.ask();
    const { jobs } = (await post('claims', { as_person: true, job_id: id })).body as Claim;
    const answer = { fencing_token: jobs[0]?.fencing_token, result: 'yes' };
    expect(
      await wakes(parent, () => post(`leases/${id}/complete`, answer, { scope: 'human' })),
    ).toBe(true);
  });
});

describe('cancel', () => {
  test('S2.8 reaches all descendants, although the token lists only those of its queues', async () => {
    const parent = await startJob(app, 'family');
    const [running = ''] = await parent.spawn('mails', ['busy', 'family', 'foreign']);
    await claimJob(app, 'busy');
    await parent.join('mails');
    const some = { queues: ['family', 'busy'] };
    const list = async (options = {}) =>
      (await app.call('GET', `/v1/jobs/${parent.id}/children?step=mails`, options)).body[
        'children'
      ];
    await post('jobs/cancel', { job: parent.id, reason: 'r' }, some);
    expect(await list(some)).toHaveLength(2);
    expect(await list()).toMatchObject([
      { state: 'open' },
      { state: 'cancelled' },
      { state: 'cancelled' },
    ]);
    expect(await readJob(app, running)).toMatchObject({
      parent_id: parent.id,
      cancel_requested: { reason: 'r' },
    });
  });

  test('by a filter, it matches no job of another queue, but reaches descendants there', async () => {
    const parent = await startJob(app, 'ours', { tags: ['both'] });
    const [own = '', foreign = ''] = await parent.spawn('mails', ['ours', 'theirs']);
    const other = await startJob(app, 'others', { tags: ['both'] });
    const done = await post('jobs/cancel', { filter: { tag: 'both' } }, { queues: ['ours'] });
    expect(done.body).toEqual({ count: 1, results: [] });
    expect(await Promise.all([own, foreign, other.id].map((id) => readJob(app, id)))).toMatchObject(
      [{ state: 'cancelled' }, { state: 'cancelled' }, { cancel_requested: null }],
    );
  });
});

test('skipping undos and repeating steps need a token for all queues', async () => {
  const { id } = await startJob(app, 'orders');
  const skip = { skip_undos: true, reason: 'r' };
  for (const [path, body] of [
    ['jobs/retry', { job: id, reason: 'r', from_step: 'pay' }],
    [`leases/${id}/send-back`, { fencing_token: '1', note: 'n', from_step: 'pay' }],
    ['jobs/cancel', { job: id, ...skip }],
    ['jobs/cancel', { jobs: [id], state: 'dead', ...skip }],
    ['jobs/cancel', { filter: { queue: 'orders' }, ...skip }],
  ] as const) {
    const refused = await post(path, body, { queues: ['orders'] });
    expect([refused.status, refused.body['detail']]).toEqual([
      403,
      expect.stringContaining('--all-queues'),
    ]);
    expect((await post(path, body)).status).not.toBe(403);
  }
});
