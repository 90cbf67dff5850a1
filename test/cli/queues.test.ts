import { describe, expect, test } from 'vitest';

import { claim, fail } from '../../shared/client/leases.ts';
import { useApp } from '../support/app.ts';
import { withCli } from '../support/with-cli.ts';

const cli = await withCli(await useApp());

describe('queues', () => {
  test('are paused and resumed, and the answer says if that was a change', async () => {
    await cli.client.api.putQueue({ queue: 'paused' });
    const pause = ['pause', 'paused', '--reason', 'the bank is down'];
    expect((await cli.run(pause)).out).toBe('paused is paused.\n');
    expect((await cli.run(pause)).out).toBe('paused was already paused.\n');
    expect((await cli.run(['status'])).out).toMatch(/\npaused +paused /);
    expect((await cli.run(['resume', 'paused'])).out).toBe('paused is active.\n');
    expect((await cli.client.api.getQueue({ queue: 'paused' }))?.paused).toBeNull();
  });

  test('a misspelt queue is refused with a suggestion, and is not created', async () => {
    await cli.client.api.putQueue({ queue: 'invoices' });
    for (const args of [
      ['pause', 'invioces'],
      ['resume', 'invioces'],
      ['list', '--queue', 'invioces'],
      ['retry', '--queue', 'invioces', '--dry-run'],
    ]) {
      const result = await cli.run(args);
      expect({ args, code: result.code, out: result.out }).toEqual({ args, code: 3, out: '' });
      expect(result.err).toContain('There is no queue "invioces". Did you mean "invoices"?');
    }
    expect(await cli.client.api.getQueue({ queue: 'invioces' })).toBeUndefined();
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
    expect(out).toMatch(/^QUEUE +STATE +OLDEST JOB +QUEUED /);
    const line = out.split('\n').find((one) => one.startsWith('fares'));
    // A dead job is a warning, so it is yellow.
    expect(line).toContain('\u001b[33mdead');
    expect(line).toContain(' 1 h');
    const plain = await cli.run(['status']);
    expect(plain.out).toMatch(/\nfares +dead +\d+ m?s +1 +0 +0 +0 +1 +1 +0 +0 +1\n/);
    expect(await cli.json(['status'])).toMatchObject({ left_out: 0 });
  });
});
