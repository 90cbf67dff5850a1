import type { ServerResponse } from 'node:http';
import { httpRequest } from '../../../../functions/package/http-request.ts';
import { startLoopbackServer } from '../../../support/loopback-server.ts';
import type { Feature, Round } from '../feature.ts';
import { countEnded, items, settle } from '../jobs.ts';

const secrets = [`whsec_${btoa('a key for the benchmark, of 32 B')}`];

let url = '';
const deliver = httpRequest({
  allowedHosts: ['127.0.0.1:*'],
  endpoint: (id) => ({ url: `${url}/${id}`, secrets }),
});
const toPayloads = (round: Round) =>
  items(round).map((item) => ({ endpoint: `ep_${item.index % round.keys}`, body: { ...item } }));

const enqueue = (round: Round) =>
  round.jobs.enqueue(toPayloads(round).map((one) => deliver.job(one, { tags: ['all'] })));

type Respond = (response: ServerResponse, path: string) => unknown;

/** Adds the round's deliveries with `add`, and sends them to a receiver in this process. */
async function send(round: Round, add: () => Promise<unknown>, respond?: Respond): Promise<void> {
  const receiver = await startLoopbackServer();
  receiver.serve((request, response) =>
    request.resume().on('end', () => {
      respond?.(response, request.url ?? '');
      response.end();
    }),
  );
  url = receiver.url('/hook');
  try {
    await add();
    await round.work();
  } finally {
    await receiver.close();
  }
}

/** Each delivery has its own endpoint, which asks for a pause until `resume` ends it. */
function pauseAll(round: Round, resume: () => Promise<unknown>): Promise<void> {
  let isBusy = true;
  const add = async (): Promise<void> => {
    await enqueue({ ...round, keys: round.n });
    await round.jobs.runDue();
    isBusy = false;
    await resume();
  };
  return send(
    round,
    add,
    (response) => isBusy && response.writeHead(429, { 'retry-after': '600' }),
  );
}

export const WEBHOOKS: readonly Feature[] = [
  {
    name: 'customer-webhooks',
    size: 100,
    app: { jobs: [deliver] },
    code: (round) => send(round, () => enqueue(round)),
    http: (round) =>
      send(round, () =>
        round.api.enqueueJobs({
          jobs: toPayloads(round).map((payload) => ({ type: deliver.type, payload })),
        }),
      ),
    count: countEnded('succeeded'),
  },
  {
    name: 'paused-endpoints',
    size: 50,
    app: { jobs: [deliver] },
    code: (round) => pauseAll(round, () => round.jobs.runRetries({ where: { tag: 'all' } })),
    sql: (round) =>
      pauseAll(round, () => round.sql(`select leasehold.run_retries($1, 'bench')`, [deliver.type])),
    count: countEnded('succeeded'),
  },
  {
    // The size is the number of deliveries that are kept. One endpoint in ten is gone.
    name: 'health-check',
    size: 100,
    app: { jobs: [deliver] },
    prepare: async (round) => {
      const add = () => enqueue({ ...round, keys: 10 });
      await send(round, add, (response, path) => path.endsWith('ep_0') && response.writeHead(410));
      await settle(round);
    },
    http: ({ api, n }) => api.ready({ check: 'work' }).then(() => n),
    cli: ({ cli, n }) => cli(['status']).then(() => n),
    mcp: ({ mcp, n }) => mcp('list_problems', {}).then(() => n),
  },
];
