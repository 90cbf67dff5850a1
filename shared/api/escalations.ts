import { setAsideQuery } from './dead-jobs.ts';
import { jobPage } from './job.ts';
import type { Api } from './operation.ts';

export const ESCALATION_API = {
  listEscalations: {
    summary: 'List jobs that need a person',
    description:
      'The job that has waited longest comes first. Questions are included. To take a job, claim it with `as_person`.',
    access: 'read',
    queueCheck: 'handler',
    query: setAsideQuery,
    answers: { 200: { description: 'A page of jobs.', body: jobPage } },
  },
} as const satisfies Api;
