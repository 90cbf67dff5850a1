/** A control of `npm run bench -- worker-cost`: it adds, claims and completes a real job with Neon's driver, and nothing else. */
import { neon } from '@neondatabase/serverless';

import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { useLocalEndpoint } from '../../../../shared/database/neon.ts';
import { enqueue } from '../../../../shared/jobs/enqueue.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { webIds } from '../../../../shared/lib/web-ports.ts';

const OWNER = 'bench';
let driver: ReturnType<typeof neon> | undefined;
const sql = { query: async (text, values) => await driver?.query(text, [...values]) } as Sql;
useLocalEndpoint();

export default {
  async fetch(request, env, context): Promise<Response> {
    driver ??= neon(env.DATABASE_URL);
    if (request.url.endsWith('/poke')) return await runJob();
    const queue = request.url.endsWith('/run') ? 'here' : 'elsewhere';
    const job = { id: webIds.uuidv7(), queue, type: queue, payload: null };
    await enqueue(sql, { job, actor: OWNER });
    const { default: self } = context.exports as { readonly default: Fetcher };
    if (queue === 'here') context.waitUntil(self.fetch('https://self/poke'));
    return Response.json({ id: job.id });
  },
} satisfies ExportedHandler<{ readonly DATABASE_URL: string }>;

async function runJob(): Promise<Response> {
  const [taken] = await callSql(sql, 'claim', {
    queue: 'here',
    owner: OWNER,
    claim_id: webIds.uuidv7(),
  });
  if (taken !== undefined) {
    const { job_id: jobId, fencing_token: fencingToken } = taken;
    await callRow(sql, 'complete', { job_id: jobId, fencing_token: fencingToken, owner: OWNER });
  }
  return new Response(null, { status: 204 });
}
