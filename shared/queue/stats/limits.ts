/** Events that one call adds to the charts, and calls per scheduled pass and per read. */
export const MAX_ROLL_UP_EVENTS = 10_000;
export const MAX_ROLL_UP_CALLS_PER_PASS = 10;
export const MAX_ROLL_UP_CALLS_PER_READ = 5;
/** A read counts fewer new events than this without storing the result. */
export const MIN_ROLL_UP_EVENTS_PER_READ = 1000;
/** Groups of errors, or parts of a chart, per answer. */
export const MAX_STATS_GROUPS = 200;
