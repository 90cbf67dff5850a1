/** What the business wants from the handlers of `writes.ts`. These checks are parts of the rules in `rules.ts`. */
import { getEvents, getNotes, getState } from './evidence.ts';
import type { Evidence, StoredJob } from './evidence.ts';
import { findAction, IMPORTED_ROWS, LATE, LETTER, RECIPIENTS } from './plan.ts';

const LATE_CODE = /^(?:handler_late|branch_stalled) .*"handler":"threw"/;

/** A transaction commits all of its rows, or none. */
export function* checkImports({ plan, effects }: Evidence): Iterable<string> {
  for (const job of plan.jobs.filter(({ imports }) => imports !== undefined)) {
    for (const name of [`${job.name} finish`, `${job.name} transaction`]) {
      const rows = effects.filter((effect) => effect.startsWith(`${name} row `)).length;
      if (rows !== (effects.includes(name) ? IMPORTED_ROWS : 0))
        yield `${name} has committed ${rows} of ${IMPORTED_ROWS} rows`;
    }
  }
}

/**
 * If a handler hangs outside of its steps while a wait is open, its job is suspended, and `jobs.*` can't tell it from other code.
 * The guide names that limit. Such a job has no adder, and the worker must have reported the late code.
 */
export function* checkLateWrites({ jobs, effects, notes }: Evidence): Iterable<string> {
  let reported = getNotes(notes, 'logged').filter(({ line }) => LATE_CODE.test(line)).length;
  for (const { type, name, addedBy } of jobs)
    if (type === LETTER && name === LATE && (addedBy || (reported -= 1) < 0))
      yield `${jobs.find(({ id }) => id === addedBy)?.name ?? 'a handler'} has added a job after we gave it up`;
  if (effects.includes(LATE)) yield 'a callback has written a row after we gave it up';
}

export function* checkLateLocks({ jobs, notes }: Evidence): Iterable<string> {
  for (const note of getNotes(notes, 'locked'))
    yield `${jobs.find(({ id }) => id === note.id)?.name} kept its locks for 10 s after we gave it up`;
}

export function* checkDoubleLetters(evidence: Evidence): Iterable<string> {
  for (const { got, wanted, text } of countLetters(evidence)) if (got > wanted) yield text;
}

export function* checkSkippedLetters(evidence: Evidence): Iterable<string> {
  for (const { got, wanted, isComplete, text } of countLetters(evidence))
    if (isComplete && got < wanted) yield text;
}

/** Counts the letters that each recipient has got from each fan-out. The provider acts on the first request with each key. */
function* countLetters({ jobs, notes }: Evidence) {
  const requests = Map.groupBy(getNotes(notes, 'requested'), ({ key }) => key);
  const sent = new Set([...requests.values()].map(([first]) => first?.id));
  for (const job of jobs) {
    const action = job.planned && findAction(job.planned, 'fanOut');
    if (action === undefined) continue;
    // A handler that runs again after a snooze means to send again, unless a step or its own table remembers the letters.
    const snoozes = action.isStep || action.way === 'own table' ? [] : getEvents(job, 'snoozed');
    const getRound = (at = 0): number => snoozes.filter((snooze) => snooze.at < at).length;
    const letters = jobs.filter(({ type, addedBy }) => type === LETTER && addedBy === job.id);
    const complete = getNotes(notes, 'fanned').filter(({ id }) => id === job.id);
    for (let round = 0; round <= snoozes.length; round += 1) {
      const own = letters.filter(({ events }) => getRound(events[0]?.at) === round);
      const isComplete = complete.some(({ at }) => getRound(at) === round) && own.every(hasRun);
      for (const to of new Set(RECIPIENTS)) {
        const got = own.filter(({ id, name }) => name === to && sent.has(id)).length;
        const wanted = RECIPIENTS.filter((one) => one === to).length;
        const text = `${to} has got ${got} letters from ${job.name} instead of ${wanted}`;
        yield { got, wanted, isComplete, text };
      }
    }
  }
}

function hasRun(letter: StoredJob): boolean {
  return getState(letter) === 'succeeded';
}
