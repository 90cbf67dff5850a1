/**
 * The jobs of the service in tests: its own, and an example that needs no network. `buildWorker` and `buildLambda` bundle this
 * file in place of the service's list.
 */
import { csvReport } from '../../docs/examples/csv-report/csv-report.ts';
import { JOBS as OWN_JOBS } from '../../functions/service/all-jobs.ts';

export const JOBS = [...OWN_JOBS, csvReport];
