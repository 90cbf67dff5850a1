/** The first few of `npm run prove -- steps`. */
import { expect, onTestFinished, test } from 'vitest';
import { Trial } from '../../proofs/steps/trial.ts';
import { breaksInvariant } from '../../support/audit.ts';
import { useDatabase } from '../../support/fixture.ts';
import { useRealDate } from '../../support/clock.ts';

// Each trial sets the clock of the database to the real time.
useRealDate();
const db = await useDatabase();

/** Returns the story of the first program that has such a fault. */
async function findFault(start: string, programs = 60): Promise<string | undefined> {
  // Each trial deletes the jobs that the last one left.
  breaksInvariant('accepted_is_kept');
  for (let seed = 1; seed <= programs; seed += 1) {
    const trial = new Trial(db.pool, seed);
    await trial.run();
    const { faults, lines } = trial.witness;
    if (faults.some((fault) => fault.startsWith(start)))
      return [`seed ${seed}`, ...faults, ...lines].join('\n');
  }
  return undefined;
}

test('random handlers keep their branches, steps, signals and streams through errors, crashes and Retry', async () => {
  expect(await findFault('', 25)).toBeUndefined();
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
  'the fuzzer fails if %s between attempts',
  async (_, fault, statement) => {
    breaksInvariant('signals_once', 'steps_stay', 'waits_end');
    await db.pool.query(`
    create function fault() returns trigger language plpgsql as $$ begin ${statement}; return null; end $$;
    create trigger fault after insert on leasehold.job_events for each row when (new.type = 'claimed') execute function fault()`);
    onTestFinished(async () => {
      await db.pool.query('drop function fault cascade');
    });
    expect(await findFault(fault)).toBeDefined();
  },
  120_000,
);

test('a call that comes after the function of its branch has ended loses with that branch', async () => {
  const trial = new Trial(db.pool, 2532);
  await trial.run();
  expect(trial.witness.faults).toEqual([]);
});
