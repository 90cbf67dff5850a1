import { describe, expect, test } from 'vitest';

import { useApp } from '../../support/app.ts';
import { startJob } from '../support/steps.ts';

/** Only quotes: each takes twice the space in JSON. */
const LARGE = '"'.repeat(120_000);
/** The largest answer of an AWS Lambda function. It is below the limit of the database endpoint. */
const MAX_LAMBDA_ANSWER_BYTES = 6_291_556;

const app = await useApp();

/** The size of an answer on AWS Lambda, which returns the body as text inside JSON. */
function bytesOnLambda(body: unknown): number {
  return Buffer.byteLength(JSON.stringify(JSON.stringify(body)));
}

describe('large answers', () => {
  test('the size is counted as JSON text inside JSON', async () => {
    const payload = { text: '"\\ é\n', list: [1, null, true] };
    const { rows } = await app.database.pool.query<{ payload: string; bytes: number; max: number }>(
      `select p::text as payload, leasehold.response_bytes(p) as bytes, leasehold.response_limit() as max
       from (select $1::jsonb) x (p)`,
      [JSON.stringify(payload)],
    );
    const [row] = rows;
    expect(row?.bytes).toBe(Buffer.byteLength(JSON.stringify(row?.payload)));
    expect(row?.max).toBeLessThan(MAX_LAMBDA_ANSWER_BYTES);
  });

  test(
    'a job with many large steps can be read, with the newest results',
    { tags: 'slow' },
    async () => {
      const job = await startJob(app, 'steps', { payload: LARGE });
      const result = LARGE.slice(0, 30_000);
      for (let at = 0; at < 30; at += 1) await job.save(`step-${at}`, result);
      const body = await job.read();
      expect(bytesOnLambda(body)).toBeLessThan(MAX_LAMBDA_ANSWER_BYTES);
      expect(body.steps).toHaveLength(30);
      expect(body.steps[0]).toMatchObject({ result_json: null, result_left_out: true });
      expect(body.steps.at(-1)?.result_json).toBe(JSON.stringify(result));
    },
  );

  test('large results hide neither small ones nor what an open wait needs', async () => {
    const job = await startJob(app, 'large-steps');
    const { id } = await job.read();
    await job.save('small', 1);
    const options = { question: 'Ship it?'.repeat(400), choices: ['yes'] };
    const lease = 'job_id, owner, fencing_token';
    const run = (call: string, ...values: unknown[]) =>
      app.database.pool.query(
        `select leasehold.${call} from leasehold.job_state where job_id = $1`,
        [id, ...values],
      );
    const save = (name: string, bytes: number) =>
      run(`save_step(${lease}, $2, 'done', to_json(repeat('x', $3))::text)`, name, bytes);
    await run(
      `wait(${lease}, $2, false)`,
      JSON.stringify([{ name: 'ask', kind: 'question', options }]),
    );
    await save('huge', 4_000_000);
    expect((await job.read()).steps).toMatchObject([
      { result_json: '1' },
      { options },
      { result_left_out: true },
    ]);
    await save('nearly all the room', 1_048_000);
    expect((await job.read()).steps[1]).toMatchObject({ options });
  });

  test(
    'an answer that is still too large is an error, not an outage, and is not retried',
    { tags: 'slow' },
    async () => {
      const before = app.http.endpoint.requests;
      const query = app.http.sql.query(`select repeat('x', 11 * 1024 * 1024) as large`, []);
      await expect(query).rejects.toMatchObject({
        code: 'response_too_large',
        retryAfterSeconds: undefined,
      });
      expect(app.http.endpoint.requests - before).toBe(1);
    },
  );
});
