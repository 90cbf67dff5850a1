import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { claim, fail } from '../../shared/client/leases.ts';
import type { BlockedKeys, QueueDocument } from '../../shared/queues/schemas.ts';
import type { ScheduleAnswer } from '../../shared/schedules/api.ts';
import { createCliHarness } from './support/cli-harness.ts';
import type { CliHarness } from './support/cli-harness.ts';

let cli: CliHarness;
beforeAll(async () => {
  cli = await createCliHarness();
});
afterAll(() => cli.close());

describe('queues', () => {
  test('are created, changed and shown', async () => {
    const made = await cli.json<QueueDocument>([
      'queues',
      'set',
      'emails',
      '--create',
      'max_attempts=8',
      'concurrency_limit=20',
      'key_after_death=continue',
    ]);
    expect(made).toMatchObject({
      max_attempts: 8,
      concurrency_limit: 20,
      key_after_death: 'continue',
    });
    const cleared = ['queues', 'set', 'emails', 'concurrency_limit=null'];
    expect((await cli.json<QueueDocument>(cleared)).concurrency_limit).toBeNull();
    expect((await cli.run(['queues', 'get', 'emails'])).out).toMatch(/\nmax_attempts +8\n/);
    const { out } = await cli.run(['queues']);
    expect(out).toMatch(/^QUEUE +STATE .*\nemails +active +handler +8 /);
    expect(await cli.run(['queues', 'get', 'nowhere'])).toMatchObject({ code: 3 });
  });

  test('an unused queue is deleted, and an unknown queue is refused', async () => {
    await cli.client.api.putQueue({ queue: 'unused' });
    expect(await cli.run(['queues', 'delete', 'unused'])).toMatchObject({
      code: 0,
      out: 'Deleted the queue unused.\n',
    });
    expect(await cli.run(['queues', 'delete', 'unused'])).toMatchObject({ code: 3 });
  });

  test('a wrong setting is refused by name', async () => {
    expect(await cli.run(['queues', 'set', 'emails', 'max_attempts'])).toMatchObject({ code: 2 });
    const result = await cli.run(['queues', 'set', 'emails', 'max_attempts=0', 'colour=red']);
    expect(result.code).toBe(1);
    expect(result.err).toContain('max_attempts: must be an integer from 1 to 100');
    expect(result.err).toContain('colour: is not a known field');
  });

  test('are paused and resumed, and the answer says if that was a change', async () => {
    await cli.client.api.putQueue({ queue: 'paused' });
    const pause = ['pause', 'paused', '--reason', 'the bank is down'];
    expect((await cli.run(pause)).out).toBe('paused is paused.\n');
    expect((await cli.run(pause)).out).toBe('paused was already paused.\n');
    expect((await cli.run(['queues'])).out).toMatch(/paused +paused .*by cli-tests +the bank is/);
    expect((await cli.run(['resume', 'paused'])).out).toBe('paused is active.\n');
    expect((await cli.client.api.getQueue({ queue: 'paused' }))?.paused).toBeNull();
  });

  test('a misspelt queue is refused with a suggestion, and is not created', async () => {
    await cli.client.api.putQueue({ queue: 'invoices' });
    for (const args of [
      ['pause', 'invioces'],
      ['resume', 'invioces'],
      ['queues', 'keys', 'invioces'],
      ['dead', 'list', '--queue', 'invioces'],
      ['retry', '--queue', 'invioces', '--dry-run'],
    ]) {
      const result = await cli.run(args);
      expect({ args, code: result.code, out: result.out }).toEqual({ args, code: 3, out: '' });
      expect(result.err).toContain('There is no queue "invioces". Did you mean "invoices"?');
    }
    const set = await cli.run(['queues', 'set', 'invioces', 'max_attempts=3']);
    expect(set).toMatchObject({ code: 3, out: '' });
    expect(set.err).toContain('--create');
    expect(await cli.client.api.getQueue({ queue: 'invioces' })).toBeUndefined();
  });

  test('shows which ordering keys wait, and for which job', async () => {
    const { id } = await cli.client.enqueue('keyed', 1, { orderingKey: 'customer 1' });
    await cli.client.enqueue('keyed', 1, { orderingKey: 'customer 1' });
    const { keys } = await cli.json<BlockedKeys>(['queues', 'keys', 'keyed']);
    expect(keys).toMatchObject([{ ordering_key: 'customer 1', waiting: 1, blocked_by: id }]);
    expect((await cli.run(['queues', 'keys', 'keyed'])).out).toMatch(/customer 1 +1 +/);
  });
});

describe('status', () => {
  test('shows the state of each queue, with the age of its oldest due job', async () => {
    await cli.client.enqueue('try', 1, { queue: 'fares' });
    await cli.client.enqueue('try', 1, { queue: 'fares', delay: '1 min' });
    const claimed = await claim(cli.client, 'fares');
    if (claimed === undefined) throw new Error('nothing to claim');
    const error = { code: 'x', message: 'No.' };
    await fail(cli.client, claimed, { error, class: 'permanent' });
    await cli.client.enqueue('try', 1, { queue: 'fares' });
    const oneHourLater = { now: () => Date.now() + 3_600_000, colours: true };
    const { code, out } = await cli.run(['status'], oneHourLater);
    expect(code).toBe(0);
    expect(out).toMatch(/^QUEUE +STATE +LONGEST WAIT +WAITING /);
    const line = out.split('\n').find((one) => one.startsWith('fares'));
    expect(line).toContain('\u001b[31m1 h');
    const plain = await cli.run(['status']);
    expect(plain.out).toMatch(/\nfares +active +\d+ m?s +1 +0 +1 +0 +1 +0 +0 +1\n/);
    expect(await cli.json(['status'])).toMatchObject({ left_out: 0 });
  });
});

describe('schedules', () => {
  const put = '--cron|0 3 * * *|--time-zone|Europe/Berlin|--queue|reports|--type|report.csv'.split(
    '|',
  );

  test('are created, shown, paused, resumed and deleted', async () => {
    const made = await cli.json<ScheduleAnswer>([
      'schedules',
      'put',
      'nightly',
      ...put,
      '--payload',
      '{"days":1}',
      ...'--missed all --missed-limit 3'.split(' '),
    ]);
    expect(made).toMatchObject({ payload: { days: 1 }, missed: 'all', missed_limit: 3 });
    expect(made.next_slots.length).toBeGreaterThan(0);
    expect((await cli.run(['schedules'])).out).toMatch(/\nnightly +0 3 \* \* \* +Europe\/Berlin /);
    expect((await cli.run(['schedules', 'get', 'nightly'])).out).toContain(made.next_slots[0]);
    expect((await cli.run(['schedules', 'pause', 'nightly'])).out).toMatch(/\npaused +true\n/);
    expect((await cli.run(['schedules'])).out).toMatch(/\nnightly .* paused /);
    expect((await cli.run(['schedules', 'resume', 'nightly'])).out).toMatch(/\npaused +false\n/);
    expect((await cli.run(['schedules', 'delete', 'nightly'])).code).toBe(0);
    for (const verb of ['get', 'pause', 'resume']) {
      expect(await cli.run(['schedules', verb, 'nightly'])).toMatchObject({ code: 3, out: '' });
    }
  });

  test('a misspelt schedule is refused by every command', async () => {
    await cli.run(['schedules', 'put', 'weekly', ...put]);
    for (const args of [
      ['pause', 'weekyl'],
      ['resume', 'weekyl'],
      ['edit', 'weekyl', '--priority', 'low'],
    ]) {
      const result = await cli.run(['schedules', ...args]);
      expect({ args, code: result.code, out: result.out }).toEqual({ args, code: 3, out: '' });
      expect(result.err).toContain('Did you mean "weekly"?');
    }
    expect(await cli.run(['schedules', 'delete', 'weekyl'])).toMatchObject({ code: 3, out: '' });
  });

  test('changing only the time keeps the payload and the options', async () => {
    const settings = ['--payload', '{"scope":"all"}', '--tag', 'night', '--schema-version', '2'];
    await cli.run(['schedules', 'put', 'kept', ...put, ...settings]);
    const replaced = await cli.run(['schedules', 'put', 'kept', ...put, '--cron', '0 4 * * *']);
    expect(replaced.code).toBe(1);
    expect(replaced.err).toContain('This would reset payload, schema_version, tags of kept.');
    const edit = ['schedules', 'edit', 'kept', '--cron', '0 4 * * *', '--unset', 'schema_version'];
    expect(await cli.json<ScheduleAnswer>(edit)).toMatchObject({
      cron: '0 4 * * *',
      time_zone: 'Europe/Berlin',
      payload: { scope: 'all' },
      tags: ['night'],
      schema_version: null,
    });
    const whole = ['schedules', 'put', 'kept', ...put, '--payload', 'null', '--tag', 'new'];
    expect(await cli.json<ScheduleAnswer>(whole)).toMatchObject({ payload: null, tags: ['new'] });
  });

  test('need a valid cron expression and a time zone', async () => {
    expect(await cli.run(['schedules', 'put', 'x', '--cron', '0 3 * * *'])).toMatchObject({
      code: 2,
    });
    const result = await cli.run(['schedules', 'put', 'x', ...put, '--cron', '61 * * * *']);
    expect(result.code).toBe(1);
    expect(result.err).toMatch(/\n {2}cron: /);
  });
});
