import { expect, test } from 'vitest';

import { nextClaim } from '../../../shared/worker/policy.ts';
import type { Claim, QueueState, WorkerState } from '../../../shared/worker/policy.ts';

type Queue = QueueState & { readonly name: string };
const queue = (name: string, state?: Partial<QueueState>): Queue => ({
  name,
  jobs: {},
  slots: Infinity,
  weight: 1,
  calls: 0,
  unreported: 0,
  virtualTime: 0,
  callMs: undefined,
  lastJobs: 'plain',
  mayHaveRecovered: false,
  ...state,
});
const [a, b, fast] = [queue('a'), queue('b'), queue('fast', { callMs: 5 })];
const small = queue('small', { jobs: { batchSize: 3 } });
const sent = (from: Queue): Claim<Queue> => ({ queue: from, calls: 1, recovered: 'any' });
const IDLE: WorkerState<Queue> = {
  mode: 'own',
  slots: 10,
  due: [a],
  inFlight: [],
  calls: 0,
  unreported: 0,
  recovered: { last: 0, others: 0 },
  hasReturnedSlots: false,
  callsLeft: Infinity,
  timeLeftMs: Infinity,
  tripMs: 0,
};

// prettier-ignore
test.each<[string, Partial<WorkerState<Queue>>, string | undefined]>([
  ['nothing is due', { due: [] }, undefined],
  ['one queue gets all free slots', { calls: 3 }, 'a 7 any'],
  ['all slots are in use', { calls: 10 }, undefined],
  ['two queues share by weight', { due: [queue('a', { weight: 4 }), b] }, 'a 8 any'],
  ['the queue with fewer calls goes first', { due: [queue('a', { calls: 2 }), b], calls: 2 }, 'b 4 any'],
  ['calls count in relation to the weight', { due: [queue('a', { calls: 1 }), queue('b', { calls: 2, weight: 3 })], calls: 3 }, 'b 6 any'],
  ['virtual time decides a tie', { due: [queue('a', { virtualTime: 1 }), b] }, 'b 5 any'],
  ['a queue keeps to its own slots, also with fast jobs', { due: [{ ...fast, slots: 3, calls: 1 }], calls: 1 }, 'fast 2 any'],
  ['a full queue leaves the rest to others', { due: [queue('a', { slots: 1, calls: 1 }), queue('b', { calls: 2 })], calls: 3 }, 'b 7 any'],
  ['batchSize bounds a claim', { due: [queue('a', { jobs: { batchSize: 3 } })] }, 'a 3 any'],
  ['runBatch fills one call', { due: [queue('a', { jobs: { jobsPerCall: 50 } })] }, 'a 1 any'],

  ['a small second claim waits for the first', { inFlight: [sent(a)], calls: 5 }, undefined],
  ['a large one does not', { inFlight: [sent(a)], slots: 35, calls: 5 }, 'a 30 any'],
  ['nor do the slots of an empty queue', { inFlight: [sent(a)], calls: 5, hasReturnedSlots: true }, 'a 5 any'],
  ['nor does a full batch', { due: [small], inFlight: [sent(small)] }, 'small 3 any'],
  ['nor a claim from another queue', { inFlight: [sent(b), sent(b)], calls: 5 }, 'a 5 any'],
  ['one of two claims in flight is from the same queue', { inFlight: [sent(b), sent(a)], calls: 5 }, undefined],
  ['open reports take no slots of the process', { due: [queue('a', { unreported: 1000 })], unreported: 1000, hasReturnedSlots: true }, 'a 10 any'],
  ['three claims are in flight', { inFlight: [sent(b), sent(b), sent(b)] }, undefined],
  ['too many reports are open', { due: [queue('a', { unreported: 100 })], unreported: 1001 }, undefined],
  ['the reports of another queue hold up no claim', { due: [queue('a', { unreported: 902 }), queue('b', { unreported: 99 })], unreported: 1001 }, 'b 10 any'],

  ['fast jobs are prefetched', { due: [fast], calls: 10 }, 'fast 40 any'],
  ['prefetched calls count', { due: [fast], calls: 45 }, 'fast 5 any'],
  ['prefetch covers three round trips', { due: [queue('a', { callMs: 25 })], calls: 10, tripMs: 50 }, 'a 60 any'],
  ['but at most a quarter of a second', { due: [queue('a', { callMs: 250 })], tripMs: 900 }, 'a 10 any'],
  ['a claim leaves prefetch for other queues', { due: [fast, b], calls: 10 }, 'fast 25 any'],
  ['slow jobs are not prefetched', { due: [queue('a', { callMs: 25 })] }, 'a 10 any'],
  ['nor are children', { due: [{ ...fast, lastJobs: 'children' }] }, 'fast 10 any'],
  ['nor jobs with a batchSize of 1', { due: [{ ...fast, jobs: { batchSize: 1 } }], calls: 10 }, undefined],
  ['nor any job beside last attempts', { due: [fast, queue('b', { lastJobs: 'last_attempts' })] }, 'fast 5 any'],

  ['the process holds a recovered job', { recovered: { last: 0, others: 1 } }, 'a 10 not_last'],
  ['that job is on its last attempt', { recovered: { last: 1, others: 0 } }, 'a 10 none'],
  ['the process holds both kinds', { recovered: { last: 1, others: 1 } }, 'a 10 none'],
  ['no claim in flight may take every recovered job', { due: [queue('a', { mayHaveRecovered: true })], inFlight: [{ ...sent(b), recovered: 'not_last' }] }, 'a 10 any'],
  ['recovered jobs wait for a claim that may take them', { due: [queue('a', { mayHaveRecovered: true })], inFlight: [sent(b)] }, undefined],

  ['a shared slot is free after its report, and has no prefetch', { mode: 'shared', due: [fast], unreported: 4 }, 'fast 6 any'],
  ['shared slots get one claim at a time', { mode: 'shared', inFlight: [sent(b)] }, undefined],
  ['a rejected queue keeps its turn until the report', { mode: 'shared', hasReturnedSlots: true, unreported: 1 }, undefined],
  ['an invocation keeps to its calls', { mode: 'invocation', slots: 1, due: [fast], callsLeft: 2 }, 'fast 2 any'],
  ['a queue needs time for its timeout', { due: [queue('a', { jobs: { timeoutSeconds: 60 } }), b], timeLeftMs: 60_000 }, 'b 10 any'],
])('the next claim: %s', (_, state, expected) => {
  const claim = nextClaim({ ...IDLE, ...state });
  expect(claim && `${claim.queue.name} ${claim.calls} ${claim.recovered}`).toBe(expected);
});
