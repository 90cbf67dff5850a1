import { afterAll, expect, test } from 'vitest';

import { defineJob } from '../../shared/jobs/define-job.ts';
import { applyDeclared } from '../../shared/dispatch/declarations.ts';
import { signToken } from '../routes/support/app-harness.ts';
import { createCliHarness } from './support/cli-harness.ts';

const cli = await createCliHarness({
  jobs: [
    defineJob({ type: 'email.receipt', queue: 'emails', run: () => null }),
    defineJob({ type: 'crm.sync', run: () => null }),
  ],
});
afterAll(() => cli.close());

const TIMES = ['--cron', '0 3 * * *', '--time-zone', 'UTC'];

test('a misspelt job type is stored with a warning, and a known one without', async () => {
  for (const command of [
    ['enqueue'],
    ['schedules', 'put', 'nightly', ...TIMES, '--type'],
    ['schedules', 'edit', 'nightly', '--type'],
  ]) {
    expect(await cli.run([...command, 'crm.snyc'])).toMatchObject({
      code: 0,
      err: 'crm.snyc: No handler in this app. Did you mean "crm.sync"?\n',
    });
    expect(await cli.run([...command, 'crm.sync'])).toMatchObject({ code: 0, err: '' });
  }
  expect(await cli.run(['enqueue', 'crm.sync'], { scope: 'enqueue' })).toMatchObject({
    code: 0,
    err: '',
  });
  expect((await cli.run(['list', '--state', 'pending'])).out).toContain('crm.snyc');
});

test('a caller sees only the types of its queues', async () => {
  const authorization = `Bearer ${await signToken('read', { queues: ['emails'] })}`;
  const response = await fetch(`${cli.url}/v1/job-types`, { headers: { authorization } });
  expect(await response.json()).toEqual({ types: [{ type: 'email.receipt', queue: 'emails' }] });
});

test('a schedule says whether it comes from the code', async () => {
  const schedule = { name: 'coded', cron: '0 3 * * *', timeZone: 'UTC', queue: 'q', type: 't' };
  await applyDeclared(cli.app.deps().sql, { schedules: [schedule], queues: {} }, { seconds: 60 });
  await cli.run(['schedules', 'put', 'by-hand', ...TIMES, '--type', 'crm.sync']);
  expect(await cli.json(['schedules', 'get', 'coded'])).toMatchObject({ from_code: true });
  expect(await cli.json(['schedules', 'get', 'by-hand'])).toMatchObject({ from_code: false });
});
