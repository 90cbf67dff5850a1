/** The part of rule 10 that is about `defineLimit`. It reads what the handlers have done, and none of the tables of limits. */
import { getNotes } from './evidence.ts';
import type { Evidence } from './evidence.ts';
import { BURST, SHORT_LEASE_MS, UNITS_PER_SECOND, takesSecondPermit } from './plan.ts';
import type { Use } from './plan.ts';

/** Notes have whole milliseconds, and a timer may fire one early. */
const ROUNDING_MS = 3;

export function* checkPermits({ plan, jobs, notes }: Evidence): Iterable<string> {
  for (const { id, name, planned } of jobs)
    if (
      planned &&
      takesSecondPermit(planned) &&
      getNotes(notes, 'spent').some((one) => one.id === id)
    )
      yield `a step of ${name} has run with a second permit`;
  const spans = getNotes(notes, 'occupied').flatMap(({ id, uses, since, at }) => {
    const { name, events = [] } = jobs.find((job) => job.id === id) ?? {};
    const claim = events.findLast((one) => one.type === 'claimed' && one.at < since + 1);
    const end = events.find((one) => one.endsAttempt && one.id > (claim?.id ?? 0));
    if (claim === undefined || end === undefined) return [];
    // Code that outlives its attempt has no permit. An expired lease has ended before its event says so.
    const isLost = end.type === 'lease_expired' || end.error?.code === 'lease_expired';
    if (at > (isLost ? claim.at + SHORT_LEASE_MS : end.at)) return [];
    return uses.filter((use) => use.name !== 'units').map((use) => ({ name, use, since, at }));
  });
  for (const [key, ofKey] of Map.groupBy(spans, toKey))
    for (const { since } of ofKey) {
      const running = ofKey.filter((other) => other.since <= since && since < other.at);
      if (running.length > (plan.permits ?? 0))
        yield `the permits of ${key} let ${running.map(({ name }) => name).join(', ')} run at once`;
    }
}

/** Work is charged at some moment between its request and its start. So this assumes the widest spread, and instant refunds. */
export function* checkUnits({ jobs, notes }: Evidence): Iterable<string> {
  const ofJobs = jobs.flatMap(({ id, planned, events }) => {
    const runs = getNotes(notes, 'began').filter((one) => one.id === id && one.part === 'handler');
    const claims = runs.map(({ at }) =>
      events.findLast((one) => one.type === 'claimed' && one.at < at + 1),
    );
    const last = { from: runs.at(-1)?.at ?? 0, to: events.at(-1)?.at ?? 0 };
    let isResuming = false;
    return runs.flatMap(({ at }, index) => {
      const [before, claim] = [claims[index - 1], claims[index]];
      const end = before && events.find((one) => one.endsAttempt && one.id > before.id);
      // A job that stops for other code as it resumes has yet to resume, which is free.
      const isDeclined = end?.type === 'released' && end.error !== null;
      isResuming = end?.type === 'suspended' || (isResuming && isDeclined);
      const isPaid = isResuming || before === claim;
      return isPaid ? [] : [{ uses: planned?.uses ?? [], since: claim?.at ?? 0, at, end: last }];
    });
  });
  const ofSteps = getNotes(notes, 'spent').map(({ id, uses, since, at }) => {
    const end = jobs
      .find((job) => job.id === id)
      ?.events.find((one) => one.endsAttempt && one.at >= at);
    return { uses, since, at, end: { from: at, to: end?.at ?? Infinity } };
  });
  const starts = [...ofJobs, ...ofSteps].flatMap(({ uses, ...times }) =>
    uses.filter(({ name }) => name === 'units').map((use) => ({ use, ...times })),
  );
  for (const [key, ofKey] of Map.groupBy(starts, toKey))
    for (const { since } of ofKey)
      for (const { at } of ofKey.filter((one) => one.at >= since)) {
        const units = ofKey
          .filter((one) => one.since >= since && one.at <= at)
          .reduce((sum, { use }) => sum + Math.min(use.cost, use.actual ?? Infinity), 0);
        // Earlier work puts its refund into the bucket when it ends.
        const refunds = ofKey
          .filter((one) => one.since < since && one.end.to >= since && one.end.from <= at)
          .reduce((sum, { use }) => sum + Math.max(0, use.cost - (use.actual ?? Infinity)), 0);
        if (units > BURST + refunds + (UNITS_PER_SECOND * (at - since + ROUNDING_MS)) / 1000)
          yield `the bucket of ${key} gave ${units} units within ${Math.round(at - since)} ms`;
      }
}

function toKey({ use }: { readonly use: Use }): string {
  return `${use.name}:${use.key}`;
}
