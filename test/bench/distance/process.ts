/** The Node process of one system. It carries out the commands of the benchmark. */
import type * as Core from '../../../functions/package/index.ts';
import type * as Node from '../../../functions/package/node.ts';
import { importPeer } from '../support/peer-module.ts';
import { runCrowd, type CrowdSize } from './crowd.ts';
import { openLeasehold } from './leasehold.ts';
import { OPEN_PEER } from './peers.ts';
import { createCommands, type Row } from './rows.ts';

const { system, row } = JSON.parse(process.argv[2] ?? '') as {
  system: 'leasehold' | keyof typeof OPEN_PEER;
  row?: Row;
};
const importOurs = async () =>
  [
    await importPeer<typeof Core>('leasehold'),
    (await importPeer<typeof Node>('leasehold/node')).leasehold,
  ] as const;

const commands: Record<string, (argument: never) => Promise<unknown>> =
  row === undefined
    ? { crowd: async (size: CrowdSize) => runCrowd(...(await importOurs()), size) }
    : createCommands(row, async (handler) =>
        system === 'leasehold'
          ? openLeasehold(...(await importOurs()), row, handler)
          : OPEN_PEER[system](row, handler),
      );

process.on('message', ([name, argument]: [string, never]) => {
  void commands[name]?.(argument).then((result) => process.send?.({ result }));
});
process.on('disconnect', () => process.exit());
