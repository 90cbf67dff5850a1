/** The reads that the pages of the dashboard make, as paths below `/v1/`. */
export function pageCalls(
  jobId: string,
  adderId: string,
): Readonly<Record<string, readonly string[]>> {
  const yesterday = new Date(Date.now() - 86_400_000).toISOString();
  const ranges = ['1h', '24h', '7d'];
  const search = (words: string) => `jobs?search=${words}`;
  return {
    Overview: [
      'me',
      'overview',
      'types',
      'stats?range=1h&steps=fit',
      ...ranges.map((range) => `stats?range=${range}`),
    ],
    Errors: ranges.flatMap((range) => [`errors?range=${range}`, `types?view=steps&range=${range}`]),
    Queue: [
      'queues/queue-1',
      'queues/queue-1/blocked-keys',
      'stats?range=7d&queue=queue-1',
      'stats?range=1h&steps=fit&queue=young',
      'types?queue=queue-1',
      'types?view=steps&range=7d&queue=queue-1',
      'errors?queue=queue-1',
      'jobs?queue=queue-1&state=running',
    ],
    Jobs: [
      'jobs',
      'jobs?include=payload_preview&limit=200',
      'jobs?state=queued',
      'jobs?state=scheduled',
      'jobs?state=retrying',
      'jobs?waiting_for=signal',
      'jobs?queue=queue-1&type=type.1&past_error=expired&limit=200',
      'jobs?state=succeeded',
      'jobs?state=cancelled',
      'jobs?state=dead',
      'jobs?state=dead&queue=queue-1&type=type.1&fingerprint=code_1',
    ],
    Search: [
      jobId,
      jobId.slice(-8),
      // The trace id of the job with the number 1, which is the oldest.
      '1'.padStart(32, '0'),
      'pe.2',
      'tenant:10',
      'cus_4711',
      'customer_id:cus_4711',
      'order.id:1',
      'no+match',
      'provider+refused',
      'refused+order+4711',
    ].map(search),
    Job: [
      `jobs/${jobId}`,
      `jobs/${jobId}/events`,
      `jobs/${jobId}/trace`,
      `jobs/${jobId}/children?order=slowest`,
      `jobs/${jobId}/children?order=slowest&step=parts`,
      `jobs/${adderId}/children?order=slowest`,
      'errors?queue=queue-1&type=type.1&fingerprint=code_1',
    ],
    Limits: [
      'limits',
      'limits/plan?key=tenant-0',
      'limits/plan/keys',
      'queues/fair',
      'queues/fair/blocked-keys?limit=200',
      'jobs?queue=fair&state=queued&limit=200',
    ],
    'New job': ['queues'],
    'Needs a person': ['escalations'],
    Workers: ['workers', 'workers?queue=queue-1', 'jobs?lease=expired'],
    Schedules: ['schedules'],
    Outbox: [
      'outbox/events?limit=12',
      'outbox/events?state=held',
      'outbox/metrics',
      'outbox/events?state=quarantined',
    ],
    History: [
      'changes',
      'events?order=newest',
      'events?order=newest&type=paused',
      `events?since=${yesterday}`,
      `dashboard?at=${yesterday}`,
      `dashboard?at=${new Date(Date.now() - 60_000).toISOString()}`,
    ],
  };
}
