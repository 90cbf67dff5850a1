/**
 * What both Workers of `npm run bench -- functions` share: the job's work, the counters, and the routes that the benchmark calls.
 * workerd runs a Worker and its Durable Objects in one isolate, so they all see these counters.
 */

export interface Payload {
  readonly ms: number;
  readonly addedAt: number;
  readonly kind?: Kind | undefined;
}

/**
 * - `fails-once`: the first attempt fails after its wait, and the retry is due at once.
 * - `five-steps`: the job stores five checkpoints, of which the last follows its wait.
 * - `finish`: the job inserts a row in the transaction that completes it.
 */
type Kind = 'fails-once' | 'five-steps' | 'finish';

export const ADD_RECEIPT = 'insert into receipts values ($1)';

interface Order {
  readonly kind?: Kind;
  readonly jobs: number;
  readonly jobMs: number;
  readonly slots: number;
  readonly hasKey?: boolean;
}

const createRecord = () => ({
  runs: [] as { addedAt: number; startedAt: number; endedAt: number }[],
  peak: 0,
  objectRequests: 0,
  storageWrites: 0,
});
let record = createRecord();
let running = 0;

export function count(counter: 'objectRequests' | 'storageWrites'): void {
  record[counter] += 1;
}

export async function work({ ms, addedAt }: Payload): Promise<void> {
  const startedAt = Date.now();
  running += 1;
  record.peak = Math.max(record.peak, running);
  if (ms > 0) await new Promise((resolve) => setTimeout(resolve, ms));
  running -= 1;
  record.runs.push({ addedAt, startedAt, endedAt: Date.now() });
}

/** `/add` adds jobs, `/done` counts those that have run, and `/take` returns the record and starts a new one. */
export async function serve(
  request: Request,
  add: (payloads: Payload[], order: Order) => Promise<unknown>,
): Promise<Response> {
  const { pathname } = new URL(request.url);
  if (pathname === '/done') return Response.json(record.runs.length);
  if (pathname === '/take') {
    const response = Response.json(record);
    record = createRecord();
    return response;
  }
  const order = await request.json<Order>();
  const payload = { ms: order.jobMs, addedAt: Date.now(), kind: order.kind };
  await add(
    Array.from({ length: order.jobs }, () => payload),
    order,
  );
  return Response.json(null);
}
