/** The thread that `faults.ts` starts for one fault. It has modules of its own, so it can load the product with a change. */
import { registerHooks } from 'node:module';
import { parentPort, workerData } from 'node:worker_threads';

import { createPool } from '../databases.ts';
import type { Hunt } from './faults.ts';

const { fault, connectionString, seeds } = workerData as Hunt;

registerHooks({
  load: (url, context, nextLoad) => {
    const loaded = nextLoad(url, context);
    if (!('file' in fault) || !url.endsWith(`/${fault.file}`)) return loaded;
    const source = Buffer.from(loaded.source as string).toString();
    return { ...loaded, source: source.replace(fault.from, () => fault.to) };
  },
});
// These import the product, so they must load after the hook.
const { findSeed } = await import('../runner.ts');
const { Trial } = await import('./trial.ts');

const pool = createPool(connectionString);
const finding = await findSeed(seeds, async (seed) => {
  const trial = new Trial(pool, seed);
  await trial.run();
  return trial.witness.faults.find((one) => one.startsWith(fault.shows));
});
await pool.end();
parentPort?.postMessage(finding);
