/** An aggregate whose receiver hangs holds up no other, in a Node process with its own worker. */
import { expect, onTestFinished, test } from 'vitest';

import { defineEvent, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { relayPass } from '../../../shared/outbox/relay.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { pendingCount } from './support/outbox.ts';
import { scriptedPublisher } from './support/scripted-publisher.ts';

const { pool, select } = await useDatabase({ clock: 'running' });
const changed = defineEvent({
  type: 'order.changed',
  schema: unchecked<string>(),
  outbox: { aggregateType: 'order', aggregateId: (id) => id },
});

test(
  'S4.7 while an aggregate hangs in each shard, the others arrive',
  { tags: 'slow' },
  async () => {
    const perShard = (prefix: string) =>
      select<string>(
        `select min('${prefix}' || i) from generate_series(1, 1000) i group by leasehold.outbox_shard('order', '${prefix}' || i)`,
      );
    const [hanging, healthy] = [await perShard('hanging'), await perShard('healthy')];
    const answer = Promise.withResolvers<undefined>();
    const publisher = scriptedPublisher();
    publisher.script = ({ aggregateId }) =>
      hanging.includes(aggregateId) ? answer.promise : undefined;
    const use = [{ relayPass, createPublisher: () => publisher }];
    const jobs = leasehold({ jobs: [], database: pool, logger: new RecordingLog(), use });
    const worker = await jobs.start({ pollInterval: false });
    onTestFinished(() => (answer.resolve(undefined), worker.stop()));
    const publish = (ids: string[]) => jobs.publish(ids.map((id) => changed.event(id)));

    await publish([...hanging, ...hanging]);
    await expect.poll(() => publisher.published).toHaveLength(16);
    await publish(healthy);
    await expect.poll(() => pendingCount(pool)).toBe(32);
    expect(await select('select from leasehold.outbox_log')).toEqual([]);

    // The slow sends succeed after all, so their successors follow, and nothing is sent twice.
    answer.resolve(undefined);
    await expect.poll(() => pendingCount(pool)).toBe(0);
    expect(publisher.published).toHaveLength(48);
  },
);
