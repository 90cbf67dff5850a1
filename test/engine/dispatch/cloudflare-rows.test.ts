/**
 * On Cloudflare, the workers that pass a slot on run in a row, and share the limits of one runner. `quiet/pass-slot.slow.test.ts`
 * runs whole apps that way.
 */
import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { Task } from '../../../shared/dispatch/platform.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { webClock, webRandom } from '../../../shared/lib/web-ports.ts';

interface Call {
  readonly task: Task;
  readonly deadline: number;
  readonly maxSteps: number;
}

// The types of Workers contradict those of Node, so the compiler must not follow this import.
const path: string = '../../../functions/platforms/cloudflare/platform.ts';
const { callWorker, startFollower, TASK_HEADER } = (await import(path)) as {
  callWorker: (isolate: object, task: Task, share: object) => Promise<void>;
  startFollower: (isolate: object, call: Call, task: Task) => Promise<void>;
  TASK_HEADER: string;
};

const handlers = createRegistry([
  defineJob({ type: 'short', timeout: '25 s', run: () => undefined }),
  defineJob({ type: 'long', timeout: '26 s', run: () => undefined }),
]);
const passed = (queue: string): Task => ({ task: 'work', queue, is_passed: true });
const short = (length: number): Task[] => Array.from({ length }, () => passed('short'));

/**
 * Lets each worker pass its slot to the next task. Returns the runners, each with the steps that its workers may take.
 *
 * @param calls how many workers the first runner has started side by side
 */
async function runChain(tasks: readonly Task[], { plan = 'free', calls = 1 } = {}) {
  const left = [...tasks];
  const runners: number[][] = [];
  let waiting = left.splice(0, 1);
  const work = async (call: Call): Promise<Response> => {
    // A runner's deadline is its number.
    runners[call.deadline]?.push(call.maxSteps);
    await new Promise(setImmediate);
    for (const next of left.splice(0, 1)) await startFollower(isolate, call, next);
    return new Response(null, { headers: { [TASK_HEADER]: 'done' } });
  };
  const exports = {
    default: ({ props }: { props: { leasehold: Call } }) => ({
      fetch: () => work(props.leasehold),
    }),
    LeaseholdTimer: { getByName: () => ({ run: async (given: Task[]) => (waiting = given) }) },
  };
  const runtime = { handlers, declared: {}, ports: { clock: webClock, random: webRandom } };
  const isolate = { plan, location: {}, workers: { exports }, runtime };
  // A runner's calls end with its alarm, so a worker that nobody has waited for is missing from the result.
  for (let task; (task = waiting.pop());) {
    const deadline = runners.push([]) - 1;
    await callWorker(isolate, task, { deadline, calls: deadline === 0 ? calls : 1 });
  }
  return runners;
}

test.for([
  { plan: 'free', steps: 2 },
  { plan: 'paid', steps: 400 },
])(
  'on the $plan plan, five workers in a row share a runner, with $steps steps each',
  async ({ plan, steps }) => {
    const row = Array.from({ length: 5 }, () => steps);
    expect(await runChain(short(11), { plan })).toEqual([row, row, [steps]]);
  },
);

test('a long job leaves the row, and has a runner to itself', async () => {
  expect(await runChain([...short(2), passed('long'), ...short(1)])).toEqual([[2, 2], [10], [2]]);
});

test('a worker that shares its runner with others begins no row', async () => {
  expect(await runChain(short(3), { calls: 2 })).toEqual([[5], [2, 2]]);
});

test('a worker that the dispatcher has started keeps all the steps of its runner', async () => {
  expect(await runChain([{ task: 'work', queue: 'short' }, ...short(2)])).toEqual([[10], [2, 2]]);
});
