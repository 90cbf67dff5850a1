/**
 * The crash tests of the queue, and the boundary tests of the outbox, for `npm test -- --crash` and
 * `--boundary`. Each stands beside the other tests of its subject, and its title has a label such as
 * `crash test (a)`.
 */
export const TEST_LISTS = ['crash', 'boundary'] as const;

type ListName = (typeof TEST_LISTS)[number];

/** The files that have each letter's tests. */
const FILES: Record<ListName, Record<string, readonly string[]>> = {
  crash: {
    // Claimers race: each job and each token is given out once.
    a: ['test/engine/leases/sql/racing-claimers.test.ts'],
    // A worker is killed after its claim commits: the lease expires and another worker claims the job.
    b: ['test/hosts/acceptance/suite.ts'],
    // A worker is paused, its job is claimed again, and the worker wakes up: it changes zero rows.
    c: ['test/engine/leases/sql/fencing.test.ts'],
    // A worker is killed after the effect and before the completion.
    d: ['test/engine/steps/kills.slow.test.ts', 'test/hosts/acceptance/cloudflare.test.ts'],
    // Heartbeats get lost: how long two workers can run the same job.
    e: ['test/engine/leases/sql/double-run.slow.test.ts'],
    // All attempts are used up: the job is dead and visible, and nothing is deleted.
    f: [
      'test/engine/leases/sql/expired-lease.test.ts',
      'test/engine/leases/sql/failure-classes.test.ts',
    ],
    // One row stays locked: the other jobs still run.
    g: ['test/engine/leases/sql/expired-lease.test.ts'],
    // A flood of high-priority jobs: the others still get their share.
    h: ['test/proofs/simulation/ageing.test.ts'],
    // All wake-ups are off: the tick still starts every due job.
    i: ['test/hosts/cloudflare/built/service.test.ts'],
    // A large backlog: query plans, index and recovery.
    j: ['test/proofs/plans/plans.test.ts'],
  },
  boundary: {
    // The transaction rolls back: there is no event.
    a: ['test/engine/outbox/sql/append.test.ts', 'test/proofs/brokers/outbox-to-inbox.test.ts'],
    // The broker is down: the events are published later.
    b: ['test/engine/outbox/sql/held.test.ts', 'test/proofs/brokers/outbox-to-inbox.test.ts'],
    // The relay crashes before it marks an event: the event is sent again, with the same id.
    c: [
      'test/hosts/cloudflare/built/service.test.ts',
      'test/proofs/brokers/outbox-to-inbox.test.ts',
    ],
    // Two consumers get the same event at once: it has one effect.
    d: [
      'test/engine/inbox/concurrent-deliveries.test.ts',
      'test/proofs/brokers/outbox-to-inbox.test.ts',
    ],
    // Versions arrive out of order: the consumer's policy decides.
    e: ['test/engine/inbox/accept-event.test.ts', 'test/engine/inbox/process-in-order.test.ts'],
    // The schema version is unknown: the event is quarantined, or the consumer's job dies.
    f: ['test/engine/outbox/sql/held.test.ts', 'test/proofs/brokers/outbox-to-inbox.test.ts'],
    // One event always fails: the other aggregates go on.
    g: ['test/engine/outbox/sql/held.test.ts'],
    // A large backlog: indexes, the cost of a batch, and recovery.
    h: ['test/engine/outbox/sql/plans.release.test.ts'],
  },
};

export function listTests(name: ListName): { label: string; files: readonly string[] }[] {
  return Object.entries(FILES[name]).map(([letter, files]) => ({
    label: `${name} test (${letter})`,
    files,
  }));
}
