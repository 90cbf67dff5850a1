import { expect, test } from 'vitest';

import { signalsOf, startJob } from '../support/steps.ts';
import { useApp } from '../../support/app.ts';
import { withClient } from '../../support/with-client.ts';

const { app, client, befall } = await withClient(await useApp());

test.each(['id', 'key'])(
  'a signal by %s arrives once, although its answer is lost',
  async (queue) => {
    const job = await startJob(app, queue, { dedup_key: 'k' });
    await job.waitFor('paid');
    befall('/signal', 'lost');
    expect(
      (await client.sendSignal(queue === 'id' ? job.id : { queue, dedupKey: 'k' }, 'paid', 7))
        .outcome,
    ).toBe('woken');
    expect(await signalsOf(app, job.id)).toEqual([{ name: 'paid', payload: 7 }]);
  },
);

test('a signal without a job is not_found', async () => {
  expect((await client.sendSignal({ queue: 'none', dedupKey: 'k' }, 'paid')).outcome).toBe(
    'not_found',
  );
});
