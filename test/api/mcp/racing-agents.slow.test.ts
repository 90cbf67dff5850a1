import { expect, test } from 'vitest';

import type { HeldJob } from './support/agent.ts';
import { withAgents } from './support/with-agents.ts';
import { useApp } from '../../support/app.ts';

const JOBS = 24;

const server = await withAgents(await useApp());

type Taken = Pick<HeldJob, 'id' | 'fencing_token'>;

/** A client that takes jobs: an agent with its tools, or a person with the HTTP API. */
interface Taker {
  readonly name: string;
  claim(): Promise<Taken | undefined>;
  complete(job: Taken): Promise<unknown>;
}

async function agentTaker(name: string): Promise<Taker> {
  const agent = await server.agent(name);
  return {
    name,
    claim: () => agent.claim({ queues: ['raced'] }),
    complete: async ({ id, fencing_token }) =>
      (await agent.done('complete', { job_id: id, fencing_token }))['outcome'],
  };
}

function personTaker(actor: string): Taker {
  const { app } = server;
  return {
    name: actor,
    claim: async () => {
      const { body } = await app.call('POST', '/v1/queues/raced/claims', { actor });
      const [job] = body['jobs'] as readonly Taken[];
      return job;
    },
    complete: async ({ id, fencing_token }) => {
      const path = `/v1/leases/${id}/complete`;
      return (await app.call('POST', path, { actor, body: { fencing_token } })).body['outcome'];
    },
  };
}

test('S2.1 two agents and a person take jobs from the same queue, and each job is taken once', async () => {
  const jobs = Array.from({ length: JOBS }, (_, payload) => ({
    queue: 'raced',
    type: 't',
    payload,
  }));
  await server.app.call('POST', '/v1/jobs/batch', { body: { jobs } });
  const takers = [await agentTaker('agent-1'), await agentTaker('agent-2'), personTaker('ada')];
  const taken: { readonly by: string; readonly id: string }[] = [];

  // Each client holds a job before any of them finishes one, so all take part in the race.
  const first = await Promise.all(takers.map((taker) => taker.claim()));
  await Promise.all(
    takers.map(async (taker, index) => {
      for (let job = first[index]; job !== undefined; job = await taker.claim()) {
        taken.push({ by: taker.name, id: job.id });
        expect(await taker.complete(job)).toBe('succeeded');
      }
    }),
  );

  expect(taken).toHaveLength(JOBS);
  expect(new Set(taken.map(({ id }) => id)).size).toBe(JOBS);
  expect(new Set(taken.map(({ by }) => by))).toEqual(new Set(['agent-1', 'agent-2', 'ada']));
  // The log must agree.
  const { rows } = await server.app.database.pool.query<{ id: string; by: string }>(
    `select job_id as id, actor as by from leasehold.job_events where type = 'claimed'`,
  );
  const sorted = (list: readonly { readonly id: string; readonly by: string }[]): string[] =>
    list.map(({ id, by }) => `${id} ${by}`).toSorted();
  expect(sorted(rows)).toEqual(sorted(taken));
});
