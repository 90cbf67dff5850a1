/** A worker that is going to be killed. It prints its notes at once, so that the kill loses none. */
import { writeSync } from 'node:fs';
import pg from 'pg';

import { createApp } from './app.ts';
import type { Fact } from './evidence.ts';
import type { Plan } from './plan.ts';

const [connectionString, plan = ''] = process.argv.slice(2);
const pool = new pg.Pool({ connectionString, max: 4 }).on('error', () => undefined);
const note = (fact: Fact): void =>
  void writeSync(1, `${JSON.stringify({ ...fact, at: Date.now() })}\n`);

process.on('disconnect', () => process.exit());
await createApp({
  plan: JSON.parse(plan) as Plan,
  pool,
  database: pool,
  note,
  visits: new Map(),
}).start();
process.send?.('started');
