/** One deployment adds a job, and another runs it. `split.release.test.ts` has the other writes and hosts. */
import { describe, expect, test } from 'vitest';

import { useHost } from '../support/deploy.ts';
import { expectApplied, useReceiver } from '../support/receiver.ts';
import {
  asFront,
  asPublisher,
  expectRuns,
  twoFunctions,
  twoWorkers,
  write,
} from '../support/split.ts';

describe.each([
  ['Cloudflare', twoWorkers],
  ['Lambda', twoFunctions],
])('on %s', (_, layout) => {
  const deploy = useHost(layout);
  const receiver = useReceiver();

  test('a producer without handlers starts a job in a worker that nothing else has called', async () => {
    const shop = await deploy(asFront('producer'));
    await write(shop, 'enqueue', { name: 'first' });
    await expectRuns(shop, 'first');
    await shop.finish();
    expect(shop.host.output()).not.toMatch(/"level":"(?:warn|error)"/);
  });

  test('an event starts a listener that only the worker has', async () => {
    const shop = await deploy(asFront('producer'));
    await write(shop, 'enqueue', { name: 'first' });
    await expectRuns(shop, 'first');
    for (const name of ['ada', 'bob']) await write(shop, 'invite', { name });
    await expectRuns(shop, 'ada');
    expect(shop.observer.runs('bob')).toEqual([]);
    await shop.finish();
    await expectRuns(shop, 'bob');
    expect(shop.host.output()).not.toMatch(/"level":"(?:warn|error)"/);
  });

  test('a producer without a target publishes an event, and the other deployment relays it', async () => {
    const shop = await deploy(asPublisher(receiver));
    await write(shop, 'append', { name: 'first' });
    await expectApplied(shop, receiver, { first: 1 });
    expect(shop.host.output()).not.toMatch(/"level":"(?:warn|error)"/);
  });
});
