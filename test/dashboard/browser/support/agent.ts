import { randomUUID } from 'node:crypto';
import type { DashboardHarness } from './dashboard-harness.ts';

/** A program that takes jobs over HTTP, as AI agents do. */
export interface Agent {
  readonly name: string;
  /** Calls the API as this agent and returns the body of the response. */
  call(method: string, path: string, body?: object): Promise<unknown>;
  /** Takes the next job of a queue. Fails if there is none. */
  claim(queue: string, leaseSeconds?: number): Promise<HeldJob>;
}

export interface HeldJob {
  readonly id: string;
  readonly fencingToken: string;
  readonly note: string | null;
  /** Reports progress, which renews the lease. */
  progress(marker: string): Promise<void>;
  complete(result?: unknown): Promise<void>;
  fail(code: string, message: string, retryAfterSeconds?: number): Promise<void>;
  /** Records a step, as a handler does. */
  step(name: string, state?: 'done' | 'begun', result?: unknown): Promise<void>;
  /** Waits as a handler does. The lease ends, unless the wait is over. */
  wait(name: string, kind: string, options?: object, timeoutMs?: number): Promise<void>;
  spawn(name: string, queue: string, count: number): Promise<void>;
  /** Asks for a person. */
  ask(question: string): Promise<void>;
}

export async function createAgent(
  { deployment, api }: Pick<DashboardHarness, 'deployment' | 'api'>,
  name: string,
): Promise<Agent> {
  const token = await deployment.token({
    subject: name,
    scopes: ['enqueue', 'work', 'read', 'operate', 'signal', 'outbox'],
  });
  const call = async (method: string, path: string, body?: object): Promise<unknown> => {
    const response = await fetch(`${api}${path}`, {
      method,
      headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
      ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`);
    return JSON.parse(text);
  };
  return {
    name,
    call,
    claim: async (queue, leaseSeconds = 120) => {
      const { jobs } = (await call('POST', `/v1/queues/${queue}/claims`, {
        claim_id: randomUUID(),
        lease_seconds: leaseSeconds,
      })) as { readonly jobs: readonly Claimed[] };
      const [job] = jobs;
      if (job === undefined) throw new Error(`${queue} has no job to claim`);
      return { ...heldJob(call, job), ...stepCalls(deployment.database.pool, job.id) };
    },
  };
}

interface Claimed {
  readonly id: string;
  readonly fencing_token: string;
  readonly note: string | null;
}

function heldJob(
  call: Agent['call'],
  { id, fencing_token, note }: Claimed,
): Omit<HeldJob, keyof StepCalls> {
  let step = 0;
  const report = async (verb: string, body: object): Promise<void> => {
    await call('POST', `/v1/leases/${id}/${verb}`, { fencing_token, ...body });
  };
  return {
    id,
    fencingToken: fencing_token,
    note,
    progress: (marker) => report('heartbeat', { step: (step += 1), progress: marker }),
    complete: (result = null) => report('complete', { result }),
    fail: (code, message, retryAfterSeconds = 0) =>
      report('fail', { error: { code, message }, retry_after_seconds: retryAfterSeconds }),
    ask: (question) => report('escalate', { question }),
  };
}

type StepCalls = Pick<HeldJob, 'step' | 'wait' | 'spawn'>;

/** The HTTP API has no calls for steps, so these use SQL. The dashboard sees them with the next call of the API. */
function stepCalls(
  pool: DashboardHarness['deployment']['database']['pool'],
  id: string,
): StepCalls {
  const run = async (routine: string, ...values: readonly unknown[]): Promise<void> => {
    const parameters = values.map((_, at) => `$${at + 2}`).join(', ');
    await pool.query(
      `select leasehold.${routine}(job_id, owner, fencing_token, ${parameters}) from leasehold.job_state where job_id = $1`,
      [id, ...values],
    );
  };
  return {
    step: (name, state = 'done', result) =>
      run('save_step', name, state, JSON.stringify(result), 0, 240),
    wait: (name, kind, options = {}, timeoutMs) =>
      run('wait', JSON.stringify([{ name, kind, options, timeout_ms: timeoutMs }])),
    spawn: async (name, queue, count) => {
      const { rows } = await pool.query(
        `select leasehold.new_job_id() as id, $1::text as queue, 'email.notify' as type, '{}'::json as payload
         from generate_series(1, $2::int)`,
        [queue, count],
      );
      await run('spawn', name, JSON.stringify(rows));
    },
  };
}
