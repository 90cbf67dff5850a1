/**
 * A worker process that runs a workflow with three mails to its end, and skips the sleeps. It gets SIGKILL at the point that its
 * argument counts: each statement under a lease has one point before it is sent, and one before its response is read.
 */
import { writeSync } from 'node:fs';
import pg from 'pg';

import { defineEvent, defineJob, unchecked } from '../../../../functions/package/index.ts';
import { leasehold } from '../../../../functions/package/node.ts';
import { advanceClock, shareClock } from '../../../support/clock.ts';

const [connectionString, uniqueKey = '', point] = process.argv.slice(2);

const told = defineEvent({ type: 'told', schema: unchecked<string>() });
const mail = defineJob({ type: 'mail', on: [told] });
const flow = defineJob({
  type: 'flow',
  run: async (_job, ctx) => {
    await ctx.enqueue('welcome', mail, '1');
    await ctx.sleep('first pause', '1 h');
    await ctx.enqueue('tips', [mail.job('2')]);
    await ctx.sleep('second pause', '1 h');
    await ctx.publish('offer', told, '3');
  },
});

let left = Number(point);
function pass(routine: string | undefined, when: string): void {
  if (routine === undefined || left-- !== 0) return;
  writeSync(1, `\n${when} ${routine}`);
  process.kill(process.pid, 'SIGKILL');
}

const database = new pg.Pool({ connectionString });
database.on('connect', (client) => {
  const query = client.query.bind(client) as (...args: unknown[]) => unknown;
  let routine: string | undefined;
  const { connection } = client as unknown as pg.Client;
  connection.prependListener('readyForQuery', () => pass(routine, 'after'));
  Object.assign(client, {
    query: (first: string | { text: string }, ...rest: unknown[]) => {
      const text = typeof first === 'string' ? first : first.text;
      routine = /leasehold\.(\w+)\([^(]*p_owner/.exec(text)?.[1];
      pass(routine, 'before');
      return query(first, ...rest);
    },
  });
});

await shareClock(database);
const jobs = leasehold({ jobs: [flow, mail], database, suspendGrace: '0 s' });
const added = await jobs.enqueue(flow, undefined, { uniqueKey });
for (let runs = 0; (await jobs.get(added))?.state !== 'succeeded'; runs += 1) {
  if (runs === 6) throw new Error('The workflow has not succeeded.');
  await advanceClock(database, '1 h');
  await jobs.runDue();
}
await database.end();
