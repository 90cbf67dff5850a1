/** How long retention keeps jobs and events, in minutes: longer than the time between two checks. */
export const RETENTION_MINUTES = 3;
/** Length of a lease in every queue of the run. */
export const LEASE_SECONDS = 4;
export const HANDLER_QUEUE = 'http';
export const PULL_QUEUE = 'pulled';
export const CONSUMER = 'ledger';

/** The load and disturbances that a run must reach, so that its result means something. */
export interface Plan {
  readonly minutes: number;
  readonly seed: number;
  readonly workers: number;
  readonly jobs: number;
  /** Limit for all producers together. Without it, load and sizes would depend on the speed of the machine. */
  readonly jobsPerSecond: number;
  readonly kills: number;
  /** 0: Postgres never crashes. That shows how much of the database's growth comes from its crashes. */
  readonly serverKills: number;
  readonly lostAnswers: number;
  /**
   * Average time between two kills of a Worker, of Postgres and of PgBouncer, and between two faults of the endpoint,
   * in milliseconds.
   */
  readonly killEveryMs: number;
  readonly serverKillEveryMs: number;
  readonly poolerKillEveryMs: number;
  readonly faultEveryMs: number;
  readonly checkEveryMs: number;
}

const MINUTE = 60_000;

/** Scales the numbers of a 20-minute run. */
export function planFor(minutes: number, seed: number, crashesPostgres: boolean): Plan {
  const share = minutes / 20;
  // A short run only shows that the experiment works. On a busy machine it gets far fewer jobs done.
  const wanted = minutes < 20 ? share / 5 : share;
  return {
    minutes,
    seed,
    workers: 3,
    jobs: Math.round(100_000 * wanted),
    jobsPerSecond: 100,
    kills: Math.round(200 * wanted),
    serverKills: crashesPostgres ? Math.max(1, Math.floor(10 * share)) : 0,
    lostAnswers: Math.round(2000 * wanted),
    killEveryMs: 3200,
    serverKillEveryMs: Math.min(1.5 * MINUTE, (minutes * MINUTE) / 3),
    poolerKillEveryMs: 2 * MINUTE,
    faultEveryMs: 180,
    checkEveryMs: MINUTE,
  };
}
