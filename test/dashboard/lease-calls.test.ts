/** Which token the dashboard uses to finish a job that needs a person. */
import { expect, test } from 'vitest';

import {
  report,
  type Holder,
} from '../../functions/dashboard/client/views/escalation/lease-calls.ts';
import type { JobSummary } from '../../shared/jobs/schemas.ts';
import { jobRow } from './support.ts';

type Lease = NonNullable<JobSummary['lease']>;

/** A dashboard of maria. The server gives her the job with token 9. */
function mariasDashboard(): {
  readonly asked: unknown[];
  readonly dashboard: Holder;
} {
  const asked: unknown[] = [];
  const call = async (name: string, body: unknown): Promise<unknown> => {
    asked.push([name, body]);
    return { jobs: [{ id: 'a', fencing_token: '9' }] };
  };
  return {
    asked,
    dashboard: {
      call: call as Holder['call'],
      session: { actor: 'maria' },
      newUuid: () => 'new',
    },
  };
}

function held(by: string | null, token: string | null): JobSummary {
  return jobRow('a', {
    lease: by === null ? null : ({ owner: by, fencing_token: token } as Lease),
  });
}

const CLAIM = [
  'claimFromQueues',
  { job_id: 'a', as_person: true, claim_id: 'new', lease_seconds: 3600 },
] as const;

test('S2.4 a job is finished with the token of the person who has it, wherever she took it', async () => {
  const { asked, dashboard } = mariasDashboard();
  await report(dashboard, held('maria', '3'), 'complete', { result: 'done' });
  // Her time ran out, and she took the job again in another window.
  await report(dashboard, held('maria', '4'), 'complete', { result: 'done' });
  expect(asked).toEqual([
    ['completeLease', { id: 'a', result: 'done', fencing_token: '3' }],
    ['completeLease', { id: 'a', result: 'done', fencing_token: '4' }],
  ]);
});

test('S2.4 a job that is free, or was taken by another person, is taken first', async () => {
  for (const job of [held(null, null), held('tom', '3')]) {
    const { asked, dashboard } = mariasDashboard();
    await report(dashboard, job, 'release', {});
    expect(asked).toEqual([CLAIM, ['releaseLease', { id: 'a', fencing_token: '9' }]]);
  }
});
