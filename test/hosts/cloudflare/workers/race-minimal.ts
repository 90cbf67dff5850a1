/**
 * The least that a queue with one job per invocation must do: a claim, the job, a report, and a call of the next invocation. It is
 * a limit for `npm run bench -- functions`, and not a queue that you could use. It has no timer, backoff or history, and its
 * chains ignore Cloudflare's limits.
 */
import { neon, neonConfig } from '@neondatabase/serverless';
import * as workers from 'cloudflare:workers';

import { ADD_RECEIPT, serve, work, type Payload } from './race.ts';

const { env, exports } = workers as unknown as {
  env: { DATABASE_URL: string };
  exports: { default(options: { props: object }): Fetcher };
};
neonConfig.fetchEndpoint = `http://${new URL(env.DATABASE_URL).host}/sql`;
const sql = neon(env.DATABASE_URL);

export default {
  async fetch(request: Request, _: unknown, context: ExecutionContext<{ isWorker?: boolean }>) {
    if (context.props.isWorker) {
      context.waitUntil(runJob());
      return new Response(null, { status: 202 });
    }
    // Each chain is one slot. So a single chain stands in for an ordering key.
    return await serve(request, async (payloads, { slots }) => {
      await sql.query('insert into jobs (payload) select jsonb_array_elements($1)', [
        JSON.stringify(payloads),
      ]);
      for (const _slot of payloads.slice(0, slots)) context.waitUntil(startWorker());
    });
  },
};

function startWorker(): Promise<Response> {
  return exports.default({ props: { isWorker: true } }).fetch('https://self', { method: 'POST' });
}

async function runJob(): Promise<void> {
  const [job] = await sql.query(`
    update jobs set run_at = now() + interval '30 s', token = token + 1
    where id = (select id from jobs where run_at <= now() order by run_at limit 1 for update skip locked)
    returning id, token, payload`);
  if (job === undefined) return;
  const payload = job['payload'] as Payload;
  const save = (step: number) => sql.query('insert into steps values ($1, $2)', [job['id'], step]);
  if (payload.kind === 'five-steps') for (const step of [1, 2, 3, 4]) await save(step);
  await work(payload);
  if (payload.kind === 'five-steps') await save(5);
  const hasFailed = payload.kind === 'fails-once' && job['token'] === 1;
  const report = sql.query(
    hasFailed
      ? 'update jobs set run_at = now() where id = $1 and token = $2 returning id'
      : `with done as (delete from jobs where id = $1 and token = $2)
         select id from jobs where run_at <= now() order by run_at limit 1`,
    [job['id'], job['token']],
  );
  const [due = []] =
    payload.kind === 'finish'
      ? await sql.transaction([report, sql.query(ADD_RECEIPT, [payload.addedAt])])
      : [await report];
  if (due.length > 0) await startWorker();
}
