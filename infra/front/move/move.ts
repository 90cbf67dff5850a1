import type { Session } from './session.ts';

/** The phases of a move, in their order. After an error up to `copied`, the move continues with `undoing`. */
export type Phase =
  'history' | 'live' | 'frozen' | 'copied' | 'committed' | 'switched' | 'deleting' | 'undoing';

/** Receives the phase, and how many jobs the phase has handled so far. The move waits for it. */
export type OnProgress = (phase: Phase, jobs: number) => void | Promise<void>;

/** A move that is under way. */
export interface Move {
  readonly queues: readonly string[];
  readonly front: Session;
  readonly source: Session;
  readonly target: Session;
  readonly report: OnProgress;
}

export const JOBS_PER_PAGE = 1000;

/** Tells the guard of a database what to do with writes to these queues. */
export async function setState(
  database: Session,
  queues: readonly string[],
  state: 'here' | 'copying' | 'frozen' | 'away',
): Promise<void> {
  await database.value('leasehold_guard.set_state($1, $2)', [queues, state]);
}

/** The ids of all jobs of these queues, page by page. */
export async function* jobPages(
  database: Session,
  queues: readonly string[],
): AsyncGenerator<string[], void> {
  let ids: string[] = [];
  do {
    ids = await database.value(
      `array(select id from leasehold.jobs where queue = any ($1) and ($2::uuid is null or id > $2) order by id limit $3)`,
      [queues, ids.at(-1), JOBS_PER_PAGE],
    );
    yield ids;
  } while (ids.length === JOBS_PER_PAGE);
}
