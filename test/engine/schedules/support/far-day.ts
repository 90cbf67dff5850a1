import { START_MS } from '../../../support/conditions.ts';

/** The day and month of a cron line. They are half a year from the start of the tests, so no slot comes by accident. */
export const FAR_DAY = `1 ${((new Date(START_MS).getUTCMonth() + 6) % 12) + 1}`;
