/** The app of `live.ts`, for Node and for workerd. It reaches the bank over HTTP, and operators reach it the same way. */
import { PermanentError, StepNotDone, TransientError } from '../../../functions/package/index.ts';
import type { Duration, Jobs } from '../../../functions/package/index.ts';
import { defineApp } from './app.ts';
import type { Payload } from './app.ts';
import { PLANNED } from './bank.ts';

/** Sleeps and the bank are this many times faster than in virtual time. */
export const SPEED = 25;
/** A late request lands after 2 seconds. The rest is for a busy machine. */
export const SETTLE_MS = 6000;

export type Command =
  | {
      do: 'enqueue';
      payload: Payload;
      options: { uniqueKey: string; orderingKey?: string; expiresIn?: Duration };
    }
  | { do: 'cancel'; id: string; options: { state?: 'dead' } }
  | { do: 'retry'; id: string; options: { anyway?: boolean; fromStep?: string } }
  | { do: 'rerun'; id: string }
  | { do: 'answer'; id: string; step: string; choice: string };

export function createLiveApp(bankUrl: string) {
  async function send<Value>(path: string, body: object): Promise<Value> {
    const response = await fetch(`${bankUrl}/${path}`, {
      method: 'POST',
      body: JSON.stringify(body),
    });
    const { value } = JSON.parse(await response.text()) as { value: Value };
    if (response.ok) return value;
    if (response.status === 402) throw new PermanentError(`A ${PLANNED} decline.`);
    const error = new TransientError(`A ${PLANNED} failure.`);
    throw response.status === 503 ? new StepNotDone(error) : error;
  }
  const { saga, options } = defineApp(
    // What a handler sees dies with its process, so only the bank's ledger is judged.
    {
      bank: { hasSeenPivot: true, refunds: 0 },
      nameTrip: (jobId) => `spawned-${jobId.slice(-12)}`,
      fault: () => undefined,
      receipts: new Set(),
      failed: new Set(),
      losers: new Map(),
    },
    {
      book: (order) => send('book', { ...order, sentAt: Date.now() }),
      find: (key) => send('find', { key }),
      refund: (id, key) => send('refund', { id, key }),
      ship: (order) => send('ship', order),
    },
    {
      room: 3,
      speed: SPEED,
      job: { lease: '10 s', backoff: '300 ms' },
      step: { settleTime: `${SETTLE_MS} ms` },
    },
  );

  function run(jobs: Pick<Jobs, Command['do']>, command: Command): Promise<unknown> {
    switch (command.do) {
      case 'enqueue':
        return jobs.enqueue(saga, command.payload, command.options);
      case 'cancel':
        return jobs.cancel(command.id, command.options);
      case 'retry':
        return jobs.retry(command.id, command.options);
      case 'rerun':
        return jobs.rerun(command.id);
      case 'answer':
        return jobs.answer(command.id, command.step, command.choice);
    }
  }
  const quiet = () => undefined;
  return {
    options: { ...options, logger: { info: quiet, warn: quiet, error: quiet } },
    handle: async (jobs: Pick<Jobs, Command['do']>, request: Request): Promise<Response> =>
      await run(jobs, JSON.parse(await request.text()) as Command).then(
        (result) => Response.json(result),
        (error: unknown) => Response.json({ error: String(error) }),
      ),
  };
}
