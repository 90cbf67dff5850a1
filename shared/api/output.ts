/** The HTTP endpoints for a job's output. Workers append output, operators read logs, and end users watch the job live. */
import * as z from 'zod';

import { CHALLENGE, checkRate, noSuchJob } from './access.ts';
import { DATABASE_ERRORS, operation } from './operation.ts';
import type { CallContext } from './operation.ts';
import { isOwnAppId } from '../database/app-id.ts';
import { callSql, callValue } from '../database/call-sql.ts';
import { ensureSchema } from '../database/schema.ts';
import type { DispatchDeps } from '../dispatch/platform.ts';
import { createStreamResponse } from '../history/log.ts';
import { jobProgress, progressAt } from '../jobs/schemas.ts';
import { requireLease } from './leases.ts';
import type { OutputStored } from '../leases/store.ts';
import { HttpError } from '../lib/errors.ts';
import {
  anyJson,
  bigIntText,
  count,
  instantText,
  integer,
  integerText,
  jobId,
  jsonWithin,
  keyText,
  leaseFields,
  named,
  oneOf,
  openEnum,
  stepName,
} from '../lib/fields.ts';
import { parseBearerToken } from '../lib/http.ts';
import { MAX_CHUNK_BYTES, MAX_CHUNKS_PER_CALL, MAX_TAG_CHARS } from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';
import { openWatch } from '../output/reader.ts';
import { readToken } from '../output/tokens.ts';

const MAX_NUMBER = 999_999_999;
/** A streaming response is closed this long before the host's deadline for the invocation. */
const END_MARGIN_MS = 2000;
const CHUNKS_RULE = `must be an array of 1 to ${MAX_CHUNKS_PER_CALL} chunks`;

const outputRequest = named(
  'OutputRequest',
  z.strictObject(
    {
      ...leaseFields,
      chunks: z
        .array(
          z.strictObject(
            {
              seq: integer(1, MAX_NUMBER),
              kind: oneOf(['log', 'stream', 'progress']),
              name: keyText(MAX_TAG_CHARS).optional(),
              value: jsonWithin(MAX_CHUNK_BYTES).optional(),
              step: stepName.optional(),
              age_ms: integer(0, MAX_NUMBER).optional(),
            },
            stating('must be an object with "seq" and "kind"'),
          ),
          stating(CHUNKS_RULE),
        )
        .min(1, CHUNKS_RULE)
        .max(MAX_CHUNKS_PER_CALL, CHUNKS_RULE),
    },
    stating('must be an object with "fencing_token" and "chunks"'),
  ),
);

const outputStored = named(
  'OutputStored',
  z.object({ outcome: z.literal('stored'), cancel_requested: z.boolean() }),
);

const logLine = z.object({
  at: instantText,
  level: openEnum(['debug', 'info', 'warn', 'error']),
  /**
   * The log message. Null marks a point where lines were dropped, because a line was too large or the job reached its log limit.
   */
  message: z.string().nullable(),
  fields: anyJson,
  step: z.string().nullable(),
  /** The fencing token of the attempt that wrote this line. */
  fencing_token: bigIntText,
  /** Pass this as `after` to continue behind this line. */
  position: count,
});

/**
 * A page of log lines. Pass `position` as `after` to continue. If `more` is true, the next page is available immediately.
 * Otherwise, poll while the job is running.
 */
const jobLogs = named(
  'JobLogs',
  z.object({
    lines: z.array(logLine),
    position: count,
    more: z.boolean(),
    progress: jobProgress.nullable(),
    progress_at: progressAt,
  }),
);

export type LogLine = z.infer<typeof logLine>;

const ofJob = { queueCheck: 'job', params: { id: jobId } } as const;

export const OUTPUT_API = {
  getJobLogs: operation(
    {
      route: 'GET /v1/jobs/:id/logs',
      ...ofJob,
      summary: "Read a job's logs",
      description:
        "Returns the job's progress and the lines its handler wrote with `ctx.log`, oldest first.",
      access: 'read',
      query: z.strictObject({ after: integerText(0, MAX_NUMBER).optional() }),
      responses: { 200: { description: 'Up to 1,000 lines.', body: jobLogs } },
      errors: ['not_found'],
    },
    async ({ id: job_id, after }, { sql }) => {
      const args = { job_id, after };
      const body: z.infer<typeof jobLogs> | null = await callValue(sql, 'read_logs', args);
      if (body === null) throw noSuchJob();
      return { body };
    },
  ),
  watchJob: operation(
    {
      route: 'GET /v1/watch',
      summary: 'Watch one job',
      description:
        'Send the `token` from `jobs.watchToken` as the bearer token; no other token is accepted. The data of each event is JSON with `state`, `waiting_for`, `progress`, `children` (as in a job), `chunks` and `result`. Append each chunk, `{stream, value}`, to its stream; a chunk without a value means that data was dropped. With `reset`, discard all earlier chunks first. While `more` is true, you are catching up. The last event has the state `succeeded`, `cancelled` or `dead`, without `more`. If the response ends earlier, even with no events, wait for its `retry` interval, and call again with `Last-Event-ID`. With `buffered=true`, a response ends after its first event, for a proxy that does not stream.',
      access: 'public',
      queueCheck: 'none',
      database: false,
      query: z.strictObject({ buffered: oneOf(['true']).optional() }),
      responses: { 200: { description: 'Server-sent events.', mediaType: 'text/event-stream' } },
      errors: ['unauthenticated', 'not_found', 'rate_limited', ...DATABASE_ERRORS],
    },
    async (
      { buffered },
      call: CallContext & Pick<DispatchDeps, 'platform' | 'schema' | 'devToken' | 'mount'>,
    ) => {
      const { request, platform } = call;
      const bearer = parseBearerToken(request.headers.get('authorization') ?? '');
      const token = await readToken(call, 'watch', bearer ?? '');
      if (token === undefined) throw invalidWatchToken('is not valid, or has expired');
      await checkRate(call, { actor: `watch:${token.job}`, method: 'GET', route: '/v1/watch' });
      await ensureSchema(call.sql, call.schema);
      if (!(await isOwnAppId(call, token.app))) throw invalidWatchToken('belongs to another app');
      const watch = {
        jobId: token.job,
        cursor: request.headers.get('last-event-id')?.slice(0, 32),
        endsAt: Math.min(token.expiresAtMs, platform.deadline() - END_MARGIN_MS),
        maxReads: buffered !== undefined || platform.buffersResponses ? 1 : undefined,
      };
      const stream = await (platform.openWatch?.(watch) ?? openWatch(call, watch));
      if (stream === undefined) throw noSuchJob();
      return createStreamResponse(stream);
    },
  ),
  appendOutput: operation(
    {
      route: 'POST /v1/leases/:id/output',
      ...ofJob,
      summary: 'Add logs, progress or stream chunks',
      description:
        'Number the chunks of an attempt with `seq`, from 1. Duplicate chunks are ignored. A `log` has its level as `name`, and `{message, fields}` as `value`. A `stream` has any `name` and `value`; readers join the strings of each stream. `progress` has `{fraction, text, data}`. A job keeps 1 MiB of logs and 4 MiB of streams, and drops the rest. The streams start over with the next attempt. This call does not renew the lease.',
      access: 'work',
      isUnderLease: true,
      body: outputRequest,
      example: {
        fencing_token: '7',
        chunks: [{ seq: 1, kind: 'stream', name: 'text', value: 'Hello ' }],
      },
      responses: {
        200: {
          description: 'The chunks are stored.',
          body: outputStored,
          example: { outcome: 'stored', cancel_requested: false },
        },
      },
      errors: ['lease_lost', 'not_found'],
    },
    async ({ id: job_id, ...output }, { sql, actor: owner }) => ({
      body: requireLease<OutputStored>(
        await callSql(sql, 'append_output', { ...output, job_id, owner }),
      ),
    }),
  ),
};

function invalidWatchToken(problem: string): HttpError {
  const message = `The watch token ${problem}. Get a new one from jobs.watchToken.`;
  return new HttpError('unauthenticated', message, {
    'www-authenticate': `${CHALLENGE}, error="invalid_token"`,
  });
}
