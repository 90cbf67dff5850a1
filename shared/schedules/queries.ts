import { APP } from '../jobs/enqueue.ts';
import type { ScheduleWrite, Upsert } from './write.ts';

/** A schedule change that you can include in a transaction's list of queries. It takes effect when the transaction commits. */
export interface ScheduleQuery {
  /** @hidden Validates the options and builds the statement. */
  readonly '~schedule': (author?: object) => Promise<ScheduleWrite>;
}

export const upsertQuery: Upsert<ScheduleQuery> = (...args) => ({
  '~schedule': async (author) =>
    await (await import('./write.ts')).prepareUpsert(APP.actor, author, ...args),
});

export const deleteQuery = (name: string): ScheduleQuery => ({
  '~schedule': async () => (await import('./write.ts')).prepareDelete(APP.actor, name),
});
