import { APP } from '../jobs/enqueue.ts';
import type { ScheduleWrite, Upsert } from './write.ts';

/** A change to a schedule, for the query list of a transaction. It takes effect when that transaction commits. */
export interface ScheduleQuery {
  /** @hidden Checks the options. */
  readonly '~schedule': () => Promise<ScheduleWrite>;
}

export const upsertQuery: Upsert<ScheduleQuery> = (...args) => ({
  '~schedule': async () => await (await import('./write.ts')).prepareUpsert(APP.actor, ...args),
});

export const deleteQuery = (name: string): ScheduleQuery => ({
  '~schedule': async () => (await import('./write.ts')).prepareDelete(APP.actor, name),
});
