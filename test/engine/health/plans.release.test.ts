/** What the search for problems reads of a long queue. */
import { expect, test } from 'vitest';

import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import type { NewJob } from '../../../shared/jobs/options.ts';
import type { Duration } from '../../../shared/lib/time.ts';
import { readProblems } from '../../../shared/health/problems.ts';
import { fillQueue } from '../../support/sql/backlog.ts';
import { explain, nodes } from '../../support/sql/explained.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import type { Lease } from '../../support/sql/lease-core.ts';
import { pagesOf } from '../../support/sql/plan-rules.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();

const error = { code: 'refused', message: 'no' };
const queue = 'mail';

const read = () => readProblems(db.sql, [queue]);
const kinds = async () => (await read()).problems.map(({ kind }) => kind);
const pass = (time: Duration) => advanceAllClocks(db.pool, time);
const add = (job: Partial<NewJob> = {}) => addJob(db.sql, { queue, ...job });
const claim = () => claimJob(db.sql, queue);
const start = (job: Partial<NewJob> = {}) => add(job).then(claim);
const failForHours = (lease: Lease) =>
  callRow(db.sql, 'fail', { ...lease, error, class: 'transient', retry_after_ms: 36_000_000 });
const configure = (settings: Record<string, number>) =>
  callValue(db.sql, 'configure_queue', { queue, settings, actor: 'ana' });

async function failThree(): Promise<void> {
  await configure({ backoff_max_ms: 36_000_000 });
  for (let i = 0; i < 3; i += 1) await failForHours(await start());
}

test('an outage shows behind 20,000 new jobs, through indexes and at a bounded cost', async () => {
  await failThree();
  await fillQueue(db.pool, queue, 20_000);
  await pass('1 min');
  expect(await kinds()).toContain('failing');
  const client = await db.pool.connect();
  try {
    const call = `select leasehold.problems('["${queue}"]')`;
    await client.query(call);
    const statements = await explain(client, call, []);
    expect(
      statements
        .flatMap(({ plan }) => nodes(plan))
        .filter(
          (node) =>
            /^(?:job|stats$|steps|children)/.test(node['Relation Name'] ?? '') &&
            !node['Node Type'].startsWith('Index'),
        ),
    ).toEqual([]);
    expect(pagesOf(statements)).toBeLessThan(2500);
  } finally {
    client.release();
  }
});
