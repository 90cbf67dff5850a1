/** The thread that `faults.ts` starts for one fault. It has modules of its own, so it can load the product with a change. */
import { registerHooks } from 'node:module';
import { parentPort, workerData } from 'node:worker_threads';
import pg from 'pg';

import type { Finding, Hunt } from './faults.ts';

const { fault, connectionString, seeds } = workerData as Hunt;

registerHooks({
  load: (url, context, nextLoad) => {
    const loaded = nextLoad(url, context);
    if (!('file' in fault) || !url.endsWith(`/${fault.file}`)) return loaded;
    const source = Buffer.from(loaded.source as string).toString();
    return { ...loaded, source: source.replace(fault.from, () => fault.to) };
  },
});
const { Trial } = await import('./trial.ts');

const pool = new pg.Pool({ connectionString, max: 20, idleTimeoutMillis: 0 });
let finding: Finding | undefined;
for (const seed of seeds) {
  const trial = new Trial(pool, seed);
  await trial.run();
  const text = trial.witness.faults.find((one) => one.startsWith(fault.shows));
  if (text === undefined) continue;
  finding = { seed, text };
  break;
}
await pool.end();
parentPort?.postMessage(finding);
