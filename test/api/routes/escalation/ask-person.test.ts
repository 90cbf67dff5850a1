import { expect, test } from 'vitest';
import { z } from 'zod';

import { work } from '../../../../shared/client/work.ts';
import { defineJob } from '../../../../shared/handlers/define-job.ts';
import { Escalate } from '../../../../shared/jobs/errors.ts';
import { withClient } from '../../../support/with-client.ts';
import { useApp } from '../../../support/app.ts';
import { addJob, readJob } from '../../support/pull.ts';

const QUESTION = 'Which of the two addresses counts?';

/** Asks a person when there is no note yet. Otherwise returns the note. */
const askOrReturn = (note: string | null): string => {
  if (note === null) throw new Escalate(QUESTION);
  return note;
};

const askingHandler = defineJob({
  queue: 'asking',
  type: 'task',
  schema: z.unknown(),
  run: (_job, { note }) => askOrReturn(note),
});
const { app, client } = await withClient(await useApp({ jobs: [askingHandler] }));

test('S2.4 a handler asks a person, and its next attempt gets the answer', async () => {
  const id = await addJob(app, 'asking');
  const poke = async (): Promise<unknown> =>
    (await app.call('POST', '/v1/work', { body: { queue: 'asking' } })).body;
  expect(await poke()).toMatchObject({ outcome: 'escalated', code: 'asked_for_human' });
  expect(await readJob(app, id)).toMatchObject({
    state: 'escalated',
    escalated: { reason: 'asked_for_human', error: { message: QUESTION } },
  });
  const { body } = await app.call('POST', '/v1/claims', { body: { as_person: true, job_id: id } });
  const [{ fencing_token }] = body['jobs'] as [{ readonly fencing_token: string }];
  const answer = { fencing_token, note: 'The second.' };
  await app.call('POST', `/v1/leases/${id}/send-back`, { body: answer });
  expect(await poke()).toMatchObject({ outcome: 'succeeded', job_id: id });
  expect((await readJob(app, id))['result']).toBe('The second.');
});

test('S2.4 a pull worker asks a person, and its next attempt gets the answer', async () => {
  const { id } = await client.enqueue('task', null, { queue: 'pulled' });
  const run = async (): Promise<string> => {
    const stop = new AbortController();
    const ended: string[] = [];
    await work(client, 'pulled', (_job, { note }) => askOrReturn(note), {
      signal: stop.signal,
      wait: '0 s',
      onEnd: (_job, { outcome }) => {
        ended.push(outcome);
        stop.abort();
      },
    });
    return ended.join();
  };
  expect(await run()).toBe('escalated');
  const [job] = (await client.api.claimFromQueues({ as_person: true, job_id: id })).jobs;
  if (job === undefined) throw new Error('the job was not free');
  const { id: held, fencing_token } = job;
  await client.api.sendBackLease({ id: held, fencing_token, note: 'The first.' });
  expect(await run()).toBe('succeeded');
  expect((await client.api.getJob({ id }))?.result).toBe('The first.');
});
