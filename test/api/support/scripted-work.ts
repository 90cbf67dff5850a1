import { beforeEach } from 'vitest';
import { z } from 'zod';

import type { JobContext } from '../../../shared/handlers/context.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { useApp } from '../../support/app.ts';
import type { Answer, TestApp, Overrides } from '../../support/app.ts';

const LEASE_SECONDS = 30;
/** A worker sends a heartbeat after each third of its lease. */
export const HEARTBEAT_MS = (LEASE_SECONDS * 1000) / 3;

/** An app with one handler, for the queue `scripted`. The test says what the handler does. */
export interface ScriptedWork {
  readonly app: TestApp;
  /** What the handler can do. The payload of a job names the entry. */
  readonly behaviours: Map<string, (context: JobContext, attempt: number) => unknown>;
  /** Adds a job with this behaviour and returns its id. */
  enqueue(behaviour: unknown, fields?: Readonly<Record<string, unknown>>): Promise<string>;
  /** Calls `POST /v1/work`. By default, the clock of the worker stands still. */
  work(overrides?: Overrides): Promise<Answer>;
  job(id: string): Promise<Readonly<Record<string, unknown>>>;
}

export interface ScriptedWorkOptions {
  readonly jobsPerInvocation?: number;
}

export async function useScriptedWork({
  jobsPerInvocation = 1,
}: ScriptedWorkOptions = {}): Promise<ScriptedWork> {
  const behaviours: ScriptedWork['behaviours'] = new Map();
  const handler = defineJob({
    queue: 'scripted',
    type: 'run',
    schema: z.strictObject({ behaviour: z.string() }),
    lease: `${LEASE_SECONDS} s`,
    run: (job, context) => behaviours.get(job.payload.behaviour)?.(context, job.attempt),
  });
  beforeEach(() => behaviours.clear());
  const app = await useApp({ jobs: [handler], jobsPerInvocation });
  return {
    app,
    behaviours,
    enqueue: async (behaviour, fields = {}) => {
      const id = webIds.uuidv7();
      await app.call('POST', '/v1/jobs', {
        body: { id, queue: 'scripted', type: 'run', payload: { behaviour }, ...fields },
      });
      return id;
    },
    work: async (overrides = {}) => {
      const body = { queue: 'scripted' };
      const request = await app.request('POST', '/v1/work', { body });
      const deps = app.deps({ clock: new ManualClock(Date.now()), ...overrides });
      return await app.callApp({ deps }, request);
    },
    job: async (id) => (await app.call('GET', `/v1/jobs/${id}`)).body,
  };
}
