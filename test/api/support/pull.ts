import { createRegistry } from '../../../shared/handlers/registry.ts';
import type { Answer, TestApp, CallOptions } from '../../support/app.ts';

/** A leased job, as the API returns it. */
export interface PulledJob {
  readonly id: string;
  readonly queue: string;
  readonly fencing_token: string;
  readonly attempt: number;
  readonly lease_seconds: number;
  readonly [field: string]: unknown;
}

/** Adds a job and returns its id. */
export async function addJob(
  app: TestApp,
  queue: string,
  fields: Readonly<Record<string, unknown>> = {},
): Promise<string> {
  const { status, body } = await app.call('POST', '/v1/jobs', {
    body: { queue, type: 'task', payload: { n: 1 }, ...fields },
  });
  if (status > 201) throw new Error(`enqueue answered ${status}: ${JSON.stringify(body)}`);
  return String(body['id']);
}

/** Takes jobs from one queue. The result may be empty. */
export async function claimJobs(
  app: TestApp,
  queue: string,
  body: Readonly<Record<string, unknown>> = {},
  options: CallOptions = {},
): Promise<PulledJob[]> {
  const answer = await app.call('POST', `/v1/queues/${encodeURIComponent(queue)}/claims`, {
    body,
    ...options,
  });
  if (answer.status !== 200) throw new Error(`claim answered ${answer.status}`);
  return answer.body['jobs'] as PulledJob[];
}

/** Takes one job. Throws when there is none. */
export async function claimJob(
  app: TestApp,
  queue: string,
  body: Readonly<Record<string, unknown>> = {},
  options: CallOptions = {},
): Promise<PulledJob> {
  const [job] = await claimJobs(app, queue, body, options);
  if (job === undefined) throw new Error(`nothing to claim in ${queue}`);
  return job;
}

/** Reports about a leased job. */
export async function report(
  app: TestApp,
  job: Pick<PulledJob, 'id' | 'fencing_token'>,
  verb: 'heartbeat' | 'complete' | 'fail' | 'release' | 'snooze' | 'escalate',
  fields: Readonly<Record<string, unknown>> = {},
  options: CallOptions = {},
): Promise<Answer> {
  return await app.call('POST', `/v1/leases/${job.id}/${verb}`, {
    body: { fencing_token: job.fencing_token, ...fields },
    ...options,
  });
}

/** Adds a job and lets it fail permanently. Returns its id. */
export async function addDeadJob(
  app: TestApp,
  queue: string,
  fields: Readonly<Record<string, unknown>> = {},
): Promise<string> {
  const id = await addJob(app, queue, fields);
  const job = await claimJob(app, queue);
  if (job.id !== id) throw new Error('another job was first');
  await report(app, job, 'fail', {
    error: { code: 'broken', message: 'It is broken.' },
    class: 'permanent',
  });
  return id;
}

export async function readJob(
  app: TestApp,
  id: string,
): Promise<Readonly<Record<string, unknown>>> {
  return (await app.call('GET', `/v1/jobs/${id}`)).body;
}

/** The API of a deployment without handlers. Through it, a test takes a job that only the app's own workers could claim. */
export function withoutHandlers(app: TestApp): TestApp {
  return {
    ...app,
    call: async (...args) =>
      await app.callApp(
        { deps: app.deps({ handlers: createRegistry([]) }) },
        await app.request(...args),
      ),
  };
}
