import { uuidv7 } from 'uuidv7';

import { migrate } from '../../infra/migrate.ts';
import { callRow } from '../../shared/database/call-sql.ts';
import type { Sql } from '../../shared/lib/ports.ts';
import { getNextJob, tryClaim } from '../sql/support/lease-core.ts';
import type { ClaimedJob } from '../sql/support/lease-core.ts';
import { createHttpSql } from '../support/http-sql.ts';
import type { SqlEndpoint } from '../support/sql-endpoint.ts';
import type { Bench, BenchResult } from './support/bench.ts';
import { interleave } from './support/rounds.ts';
import { ratio, spread } from './support/stats.ts';
import { leaseholdOn } from './support/systems/leasehold.ts';

const QUEUE = 'bench';
const OWNER = 'bench';
/** The delay for which the target ratio is checked. */
const TARGET_DELAY_MS = 10;
const FORMS = ['two calls', 'one call'] as const;
type Form = (typeof FORMS)[number];

interface Chain {
  readonly msPerJob: number;
  readonly requestsPerJob: number;
}

export const httpRoundTrips: Bench<{ delays: readonly number[]; jobs: number; repeats: number }> = {
  name: 'http-round-trips',
  summary:
    'time per job of one worker over the /sql endpoint, with extra delay per request: two calls per job, or one',
  full: { delays: [2, 10, 40], jobs: 200, repeats: 3 },
  short: { delays: [2, 10, 40], jobs: 15, repeats: 3 },
  run: async ({ server, progress }, { delays, jobs, repeats }) => {
    const database = await server.database('http_round_trips');
    await migrate({ connectionString: database.url, log: () => undefined });
    const queue = leaseholdOn(database, 'two-call');
    const http = await createHttpSql({ sqlUrl: database.url });
    const chains = new Map<number, ReadonlyMap<string, readonly Chain[]>>();
    try {
      for (const delay of delays) {
        const variants = FORMS.map((form) => ({
          name: form,
          measure: async () => {
            await queue.fill(jobs + 1);
            http.endpoint.faults.next({ kind: 'delay', ms: delay }, { times: Infinity });
            try {
              return await chain(http, form, jobs);
            } finally {
              http.endpoint.faults.clear();
            }
          },
        }));
        const what = `${delay} ms extra delay`;
        chains.set(delay, await interleave(variants, { repeats, warmUps: 1, progress, what }));
      }
    } finally {
      await http.close();
      await database.drop();
    }
    return report(chains);
  },
};

/** Runs `jobs` jobs one after another. The first claim is not measured, because a worker makes it only once. */
async function chain(
  { sql, endpoint }: { readonly sql: Sql; readonly endpoint: SqlEndpoint },
  form: Form,
  jobs: number,
): Promise<Chain> {
  let job = await claimOne(sql);
  const requestsBefore = endpoint.requests;
  const begun = performance.now();
  for (let done = 0; done < jobs; done += 1) {
    const lease = { job_id: job.job_id, owner: OWNER, fencing_token: job.fencing_token };
    if (form === 'two calls') {
      await callRow(sql, 'complete', lease);
      job = await claimOne(sql);
    } else {
      const end = await callRow(sql, 'complete_and_claim', {
        ...lease,
        queue: QUEUE,
        claim_id: uuidv7(),
      });
      job = requireJob(getNextJob(end));
    }
  }
  const ms = performance.now() - begun;
  const requestCount = endpoint.requests - requestsBefore;
  await callRow(sql, 'complete', {
    job_id: job.job_id,
    owner: OWNER,
    fencing_token: job.fencing_token,
  });
  return { msPerJob: ms / jobs, requestsPerJob: requestCount / jobs };
}

async function claimOne(sql: Sql): Promise<ClaimedJob> {
  const found = await tryClaim(sql, { queue: QUEUE, owner: OWNER, claim_id: uuidv7() });
  return requireJob(found);
}

function requireJob(job: ClaimedJob | undefined): ClaimedJob {
  if (job === undefined) throw new Error('No jobs are left in the backlog.');
  return job;
}

function report(chains: ReadonlyMap<number, ReadonlyMap<string, readonly Chain[]>>): BenchResult {
  const chainsOf = (delay: number, form: Form): readonly Chain[] =>
    chains.get(delay)?.get(form) ?? [];
  const ms = (delay: number, form: Form): number =>
    spread(chainsOf(delay, form).map(({ msPerJob }) => msPerJob)).median;
  const requests = (form: Form): number =>
    spread(
      [...chains.keys()].flatMap((delay) => chainsOf(delay, form).map((one) => one.requestsPerJob)),
    ).max;
  const delays = [...chains.keys()];
  const target = delays.includes(TARGET_DELAY_MS) ? TARGET_DELAY_MS : (delays[0] ?? 0);
  return {
    tables: [
      {
        title: 'Milliseconds per job: median (min–max)',
        columns: ['extra delay per request', ...FORMS, 'two calls ÷ one call'],
        rows: delays.map((delay) => [
          `${delay} ms`,
          ...FORMS.map((form) => {
            const { median, min, max } = spread(
              chainsOf(delay, form).map(({ msPerJob }) => msPerJob),
            );
            return `${median.toFixed(1)} (${min.toFixed(1)}–${max.toFixed(1)})`;
          }),
          ratio(ms(delay, 'two calls'), ms(delay, 'one call')),
        ]),
      },
      {
        title: 'Requests per job, counted at the endpoint',
        columns: FORMS,
        rows: [FORMS.map(requests)],
      },
    ],
    targets: [
      {
        name: 'requests per job with one call',
        measured: requests('one call'),
        bound: 1,
        kind: 'most',
      },
      {
        name: 'requests per job with two calls',
        measured: requests('two calls'),
        bound: 2,
        kind: 'most',
      },
      {
        name: `time per job with ${target} ms extra delay: two calls ÷ one call`,
        measured: ratio(ms(target, 'two calls'), ms(target, 'one call')),
        bound: 1.8,
        kind: 'least',
      },
    ],
    charts: [
      {
        kind: 'bar',
        title: 'Time per job over HTTP, for one worker that runs one job after another',
        description: `With ${target} ms of extra delay per request, a job takes ${ms(target, 'two calls').toFixed(1)} ms with two calls and ${ms(target, 'one call').toFixed(1)} ms with one call.`,
        x: { label: 'extra delay per request' },
        y: { label: 'milliseconds per job' },
        series: FORMS.map((form) => ({
          name: form,
          points: delays.map((delay) => ({ x: `${delay} ms`, y: ms(delay, form) })),
        })),
      },
    ],
  };
}
