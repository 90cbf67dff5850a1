import { callValue } from '../../../shared/database/call-sql.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import type { QueueSettings } from '../../../shared/queues/schemas.ts';
import { createAppHarness } from '../../routes/support/app-harness.ts';
import type { AppHarness, Overrides } from '../../routes/support/app-harness.ts';
import { startReceiver } from './receiver.ts';
import type { Receiver } from './receiver.ts';
import { PUSH_KEY } from './scripted-push.ts';

/** The app with a real database, and a receiver in another process. */
export interface PushApp {
  readonly app: AppHarness;
  readonly receiver: Receiver;
  /** Configures the queue to push its jobs to a path of the receiver. */
  configure(queue: string, path: string, settings?: QueueSettings): Promise<void>;
  /** Adds a job over HTTP. The payload is JSON text that is sent unchanged. */
  enqueue(
    queue: string,
    payload: string,
    fields?: Readonly<Record<string, unknown>>,
  ): Promise<string>;
  /** Sends one poke and returns its result. */
  work(queue: string, deps?: Overrides): Promise<Readonly<Record<string, unknown>>>;
  /** Makes every waiting job of the queue due now. */
  makeDue(queue: string): Promise<void>;
  job(id: string): Promise<Job>;
  close(): Promise<void>;
}

export async function createPushApp(
  options: {
    readonly keys?: readonly string[];
    readonly receiverKeys?: readonly string[];
    readonly config?: Readonly<Record<string, string>>;
  } = {},
): Promise<PushApp> {
  const keys = options.keys ?? [PUSH_KEY];
  const receiver = await startReceiver(options.receiverKeys ?? keys);
  const app = await createAppHarness({
    config: {
      LEASEHOLD_PUSH_SECRETS: keys.join(' '),
      LEASEHOLD_PUSH_ALLOW_HTTP: 'on',
      LEASEHOLD_PUSH_ALLOWED_HOSTS: `127.0.0.1:${receiver.port} 127.0.0.1:3`,
      ...options.config,
    },
  });
  const { sql } = app.database;
  return {
    app,
    receiver,
    configure: async (queue, path, settings = {}) => {
      await callValue(sql, 'configure_queue', {
        queue,
        actor: 'push-tests',
        settings: { delivery: 'push', target_url: receiver.url(path), ...settings },
      });
    },
    enqueue: async (queue, payload, fields = {}) => {
      const id = webIds.uuidv7();
      const rest = JSON.stringify({ id, queue, type: 'order.paid', ...fields }).slice(0, -1);
      const stored = await app.call('POST', '/v1/jobs', {
        body: `${rest},"payload":${payload}}`,
        headers: { 'content-type': 'application/json' },
      });
      if (stored.status !== 201) throw new Error(JSON.stringify(stored.body));
      return id;
    },
    work: async (queue, deps) => {
      const request = await app.request('POST', '/v1/work', { body: { queue } });
      const parts = deps === undefined ? {} : { deps: app.deps(deps) };
      return (await app.callApp(parts, request)).body;
    },
    makeDue: async (queue) => {
      await app.database.pool.query(
        'update leasehold.job_state set run_at = clock_timestamp() where queue = $1 and lane <> 0',
        [queue],
      );
      await app.database.pool.query(
        'update leasehold.queues set push_resume_at = null where name = $1',
        [queue],
      );
    },
    job: async (id) => {
      const job = await callValue<'get_job', Job | null>(sql, 'get_job', { job_id: id });
      if (job === null) throw new Error('no such job');
      return job;
    },
    close: async () => {
      await app.close();
      await receiver.close();
    },
  };
}
