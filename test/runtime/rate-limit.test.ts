/** The rate limiting binding of Workers, as workerd provides it. */
import { afterAll, beforeAll, expect, inject, test } from 'vitest';
import { createDeployment, type DeployedWorker, type Deployment } from '../support/deployment.ts';

let deployment: Deployment;
let worker: DeployedWorker;

beforeAll(async () => {
  const rateLimits = { LEASEHOLD_RATE_LIMIT: { limit: 3, period: 60 } } as const;
  deployment = await createDeployment({ ...inject('worker'), rateLimits });
  worker = await deployment.start();
});

afterAll(() => deployment.close());

test('a caller that sends too many requests gets 429, and other callers do not', async () => {
  const ask = async (subject: string): Promise<Response> => {
    const token = await deployment.token({ subject, scopes: ['read'] });
    return await fetch(`${worker.url}/v1/queues`, {
      headers: { authorization: `Bearer ${token}` },
    });
  };
  const answers: Response[] = [];
  // A new minute may start during the test. Then the count starts again.
  while (answers.length < 8 && answers.at(-1)?.status !== 429) answers.push(await ask('wild'));
  expect(answers[0]?.status).toBe(200);
  expect(answers.at(-1)?.status).toBe(429);
  expect(answers.at(-1)?.headers.get('retry-after')).toBe('10');
  expect((await ask('calm')).status).toBe(200);
});
