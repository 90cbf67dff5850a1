import { defineJob } from '../../shared/jobs/define-job.ts';

/** The job behind "Send a test job" on the board. It does nothing, but is woken, claimed and reported like any other job. */
export const testJob = defineJob({ type: 'leasehold.test', run: () => ({ ok: true }) });
