/** What the business wants from the handlers of `writes.ts`. These checks are parts of the rules in `rules.ts`. */
import { getNotes, getState } from './evidence.ts';
import type { Evidence } from './evidence.ts';
import { getFanOut, IMPORTED_ROWS, LATE, LETTER, POLL, POLLS, RECIPIENTS } from './plan.ts';
import type { Cure, Way } from './plan.ts';

export const CONNECTION_LOST = 'Connection terminated unexpectedly';
/** A fan-out that is written in any other way may repeat its letters. */
const ONCE: readonly (Way | Cure)[] = ['finish', 'named', 'uniqueKey', 'own table'];
const ON_CTX: readonly Way[] = ['ctx.enqueue', 'ctx.publish', 'list'];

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

/** A transaction of `ctx` ends with its attempt. Any other late code still adds its job, unless it uses the `ctx` of a cancelled job. */
export function* checkLateWrites({ jobs, effects, notes }: Evidence): Iterable<string> {
  for (const { id, way, error, at } of getNotes(notes, 'outlived')) {
    const job = jobs.find((one) => one.id === id);
    const isCancelled = job !== undefined && getState(job) === 'cancelled';
    if (isCancelled && ON_CTX.includes(way) && error?.includes('cancelled')) continue;
    // The app's own transaction fails with its connection, and its caller gets that error.
    const isCut = getNotes(notes, 'lost').some((lost) => lost.at <= at);
    if (way === 'own table' && isCut && error?.includes(CONNECTION_LOST)) continue;
    if (!jobs.some(({ name }) => name === `${LATE} ${id}`))
      yield `the late letter of ${job?.name} (${way}) is lost: ${error ?? 'no error'}`;
  }
  if (effects.includes(LATE)) yield 'a callback has written a row after we gave it up';
}

export function* checkLateLocks({ jobs, notes }: Evidence): Iterable<string> {
  for (const note of getNotes(notes, 'locked'))
    yield `${jobs.find(({ id }) => id === note.id)?.name} kept its locks for 10 s after we gave it up`;
}

/** The provider acts on the first job that sends a key. Each job is work of its own, so the work of a second one would be lost. */
export function* checkKeys({ jobs, notes }: Evidence): Iterable<string> {
  for (const requests of Map.groupBy(getNotes(notes, 'requested'), ({ key }) => key).values()) {
    const senders = jobs.filter((job) => requests.some(({ id }) => id === job.id));
    if (senders.length > 1)
      yield `the provider has got different work under one key: ${senders.map(({ name }) => name).join(', ')}`;
  }
}

export function* checkRepeats(evidence: Evidence): Iterable<string> {
  for (const { got, most, text } of countAdded(evidence)) if (got > most) yield text;
}

export function* checkLosses(evidence: Evidence): Iterable<string> {
  for (const { got, least, text } of countAdded(evidence)) if (got < least) yield text;
}

/** Counts the letters that each fan-out has added for each recipient, and the successors of each poll. */
function* countAdded({ jobs }: Evidence) {
  for (const job of jobs) {
    const hasSucceeded = getState(job) === 'succeeded';
    const added = jobs.filter(({ addedBy }) => addedBy === job.id);
    if (job.type === POLL && Number(job.name) < POLLS) {
      const text = `poll ${job.name} has ${added.length} successors`;
      yield { got: added.length, least: hasSucceeded ? 1 : 0, most: 1, text };
    }
    const way = job.planned && getFanOut(job.planned);
    if (way === undefined) continue;
    for (const to of new Set(RECIPIENTS)) {
      const got = added.filter(({ type, name }) => type === LETTER && name === to).length;
      const meant = RECIPIENTS.filter((one) => one === to).length;
      const wanted = way === 'finish' && !hasSucceeded ? 0 : meant;
      const text = `${to} has got ${got} letters from ${job.name} (${way}) instead of ${wanted}`;
      yield {
        got,
        least: hasSucceeded ? wanted : 0,
        most: ONCE.includes(way) ? wanted : Infinity,
        text,
      };
    }
  }
}
