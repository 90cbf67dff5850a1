import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { pastTime } from '../../infra/cli/options.ts';
import { signToken, useApp } from '../support/app.ts';
import { withCli } from '../support/with-cli.ts';

const cli = await withCli(await useApp());

test('a short id never selects a job by its payload, or one of two jobs', async () => {
  const job = { type: 't', payload: { ref: 'abcdef01' } };
  await cli.client.api.enqueueJob(job);
  expect(await cli.run(['cancel', 'abcdef01'])).toMatchObject({ code: 3 });
  const ids = [uuidv7(), uuidv7()].map((id) => `${id.slice(0, -8)}abcdef01`);
  for (const id of ids) await cli.client.api.enqueueJob({ ...job, id });
  const { code, err } = await cli.run(['cancel', 'abcdef01']);
  expect(code).toBe(1);
  for (const id of ids) expect(err).toContain(id);
});

test('a short id is refused if the second job is on a later page of the search', async () => {
  const job = () => ({ id: `${uuidv7().slice(0, -8)}abcdef02`, type: 't', payload: null });
  await cli.client.api.enqueueJob(job());
  const jobs = Array.from({ length: 200 }, () => ({ ...job(), id: uuidv7(), payload: 'abcdef02' }));
  await cli.client.api.enqueueJobs({ jobs: [...jobs, job()] });
  expect((await cli.run(['cancel', 'abcdef02'])).err).toContain('Several ids');
});

test('if the token cannot search, the error asks for the whole id', async () => {
  const env = { LEASEHOLD_TOKEN: await signToken('read operate', { queues: ['a', 'b'] }) };
  for (const options of [{ env }, { scope: 'human' }]) {
    expect((await cli.run(['cancel', 'abcdef03'], options)).err).toContain('Use the full id');
  }
});

test.each([
  ['2h', '2030-03-01T10:30'],
  ['today', '2030-03-01T00:00'],
  ['yesterday', '2030-02-28T00:00'],
  ['2030-01-31', '2030-01-31T00:00'],
  ['2030-01-31T12:00+02:00', '2030-01-31T10:00Z'],
])('--since %s means %s', (text, time) => {
  expect(pastTime(text, Date.parse('2030-03-01T12:30'))).toBe(new Date(time).toISOString());
});

test('a time from the API keeps its microseconds', () => {
  expect(pastTime('2030-01-31T12:00:00.123456Z', 0)).toBe('2030-01-31T12:00:00.123456Z');
});

test.each(['monday 1', '2026', '2030-02-30'])('--since refuses %s', async (text) => {
  expect(await cli.run(['list', '--since', text])).toMatchObject({ code: 2 });
});
