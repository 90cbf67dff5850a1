import { httpRequest } from '../../../../functions/package/http-request.ts';
import { startLoopbackServer } from '../../../support/loopback-server.ts';
import type { Feature, Round } from '../feature.ts';
import { countEnded, items } from '../jobs.ts';

const secrets = [`whsec_${btoa('a key for the benchmark, of 32 B')}`];

let url = '';
const deliver = httpRequest({ allowedHosts: ['127.0.0.1:*'], endpoint: () => ({ url, secrets }) });
const toPayloads = (round: Round) =>
  items(round).map((item) => ({ endpoint: `ep_${item.index % round.keys}`, body: { ...item } }));

/** Adds the round's deliveries with `add`, and sends them to a receiver in this process. */
async function send(round: Round, add: () => Promise<unknown>): Promise<void> {
  const receiver = await startLoopbackServer();
  receiver.serve((request, response) => request.resume().on('end', () => response.end()));
  url = receiver.url('/hook');
  try {
    await add();
    await round.work();
  } finally {
    await receiver.close();
  }
}

export const WEBHOOKS: readonly Feature[] = [
  {
    name: 'customer-webhooks',
    size: 100,
    app: { jobs: [deliver] },
    code: (round) =>
      send(round, () => round.jobs.enqueue(toPayloads(round).map((one) => deliver.job(one)))),
    http: (round) =>
      send(round, () =>
        round.api.enqueueJobs({
          jobs: toPayloads(round).map((payload) => ({ type: deliver.type, payload })),
        }),
      ),
    count: countEnded('succeeded'),
  },
];
