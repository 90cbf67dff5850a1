/** The first few of `npm run prove -- steps`. */
import { afterAll, expect, test } from 'vitest';
import { Trial } from '../prove/steps/trial.ts';
import { createTestDatabase } from '../support/database.ts';

const db = await createTestDatabase();
afterAll(() => db.drop());

/** Returns the story of the first program that has such a fault. */
async function findFault(start = ''): Promise<string | undefined> {
  for (let seed = 1; seed <= 60; seed += 1) {
    const trial = new Trial(db.pool, seed);
    await trial.run();
    if (trial.faults.some((fault) => fault.startsWith(start)))
      return [`seed ${seed}`, ...trial.faults, ...trial.lines].join('\n');
  }
  return undefined;
}

test('R.1 random handlers keep their winners, steps, wake-ups and streams through crashes', async () => {
  expect(await findFault()).toBeUndefined();
}, 120_000);

test.each([
  [
    'the order is taken out',
    'another outcome',
    `update leasehold.steps t set position = o.position
     from (select id, row_number() over (order by name) as position from leasehold.steps where job_id = new.job_id and position > 0) o
     where t.job_id = new.job_id and t.id = o.id`,
  ],
  [
    'steps are forgotten',
    'ran again',
    `delete from leasehold.steps where job_id = new.job_id and kind = 'step' and state = 'done'`,
  ],
  ['signals are forgotten', 'lost wake-up', 'delete from leasehold.signals'],
  ['streams are forgotten', 'stream', 'delete from leasehold.output_chunks'],
])(
  'R.1 the fuzzer fails if %s between attempts',
  async (_, fault, statement) => {
    await db.pool.query(`
    create function fault() returns trigger language plpgsql as $$ begin ${statement}; return null; end $$;
    create trigger fault after insert on leasehold.job_events for each row when (new.type = 'claimed') execute function fault()`);
    const found = await findFault(fault);
    await db.pool.query('drop function fault cascade');
    expect(found).toBeDefined();
  },
  120_000,
);
