/** The date and the seed of a test run. Both are fixed, so that a result can be repeated. The nightly run varies them. */

/** When each test begins, in milliseconds since 1970. The default is an ordinary Tuesday morning. */
export const START_MS = Date.parse(process.env['TEST_DATE'] || '2026-05-12T09:20:10Z');
if (Number.isNaN(START_MS)) throw new Error('TEST_DATE: give a time such as 2028-02-29T12:00:00Z.');

/** It seeds `Math.random` and fast-check. If you set it, files and tests also run in an order that follows from it. */
export const SEED = Number(process.env['TEST_SEED'] || 1);
if (!Number.isInteger(SEED)) throw new Error('TEST_SEED: give a whole number.');
