/** An attempt's view of its steps, loaded from pages of one row each. */
import { expect, test, vi } from 'vitest';

import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { StepJournal } from '../../../shared/steps/journal.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

async function load(...steps: object[]) {
  const [clock, log] = [new ManualClock(0), new RecordingLog()];
  const rows = steps.map((step, at) => ({
    id: at + 1,
    position: at + 1,
    name: `s${at}`,
    kind: 'step',
    state: 'done',
    has_more: at + 1 < steps.length,
    ...step,
  }));
  const store = {
    load: (_lease: unknown, { after = 0 }) => Promise.resolve(rows.slice(after, after + 1)),
  };
  const lease = { mayReplay: true, fencing_token: '2', noteSeen: vi.fn<() => void>() };
  const journal = new StepJournal({
    clock,
    timer: clock.timer,
    log,
    store,
    hooks: {},
    lease,
    onProgress: () => undefined,
    local: { stopAt: 1000 },
    startedAt: 0,
    deadlineAt: 1000,
    stepBudget: { left: 1 },
  } as never);
  await journal.load();
  return { journal, clock, log, store, lease };
}

test('a replay reads all pages, and sorts their results across holes', async () => {
  const { journal } = await load({ position: 7 }, {}, {});
  expect(journal.results.map(({ position }) => position)).toEqual([2, 3, 7]);
  expect(journal.knownUpTo).toBe(7);
});

test('a result that the load has stored is progress, and a failover must not lose it', async () => {
  const { journal, lease } = await load({ fencing_token: '1' }, { fencing_token: '2' });
  expect(journal).toMatchObject({ hasProgress: true, seenUpTo: 1, loadedUpTo: 2 });
  expect(lease.noteSeen.mock.calls).toEqual([[{ name: 's1', position: 2 }]]);
});

test('a job pauses at half of its time, but only after a result', async () => {
  const { journal, clock } = await load({});
  clock.jump(500);
  expect(journal.mustPause).toBe(false);
  journal.hasProgress = true;
  expect(journal.mustPause).toBe(true);
});

test('steps that are not replayed yet count towards the 10,000, and ended iterations do not', async () => {
  const { journal } = await load({}, { state: 'withdrawn' });
  for (let n = 0; n < 9999; n += 1) journal.open(`loop/${n}`, 'step');
  expect(() => journal.open('a', 'step')).toThrow('10,000 steps');
  journal.closeIteration('loop/');
  expect(journal.open('b', 'step')).toBeUndefined();
});

test('a replay is heavy by what all of its waits have made it read', async () => {
  const [large, wait] = [{ result: 'x'.repeat(3_000_000) }, { kind: 'sleep' }];
  expect((await load(large, wait, wait, {}, {})).log.events).toEqual([]);
  expect((await load(large, wait, {}, wait, {})).log.events).toEqual(['heavy_replay']);
});

test.each([
  ['invalid_request', 'invalid_step'],
  ['version_conflict', 'invalid_step'],
  ['database_error', 'database_error'],
] as const)('a call that the database rejects with %s throws %s', async (rejection, code) => {
  const { journal, store } = await load({});
  vi.spyOn(store, 'load').mockRejectedValue(new LeaseholdError(rejection, 'No.'));
  await expect(journal.load()).rejects.toMatchObject({ code });
});
