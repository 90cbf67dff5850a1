/** The `Tool` type, with helpers that reuse fields from the API's schemas and convert API responses into tool results. */
import type { CallToolResult, ToolAnnotations } from '@modelcontextprotocol/server';
import * as z from 'zod';

import { jobKey } from '../../shared/api/actions.ts';
import { toCallRequest } from '../../shared/api/calls.ts';
import type { CallName } from '../../shared/api/calls.ts';
import { defined } from '../../shared/lib/collections.ts';
import { fencingToken, jobId } from '../../shared/lib/fields.ts';
import { utf8Bytes } from '../../shared/lib/json.ts';
import type { JsonObject } from '../../shared/lib/json.ts';
import { MAX_AGENT_TEXT_BYTES } from '../../shared/lib/limits.ts';
import type { Scope } from '../../shared/lib/names.ts';
import type { Caller } from '../http/route.ts';
import type { ApiResponse, ApiRequest } from './api-call.ts';
import { fitAnswer } from './fit.ts';

export type ToolCaller = Pick<Caller, 'queues' | 'scopes'>;

export const READ_ONLY: ToolAnnotations = { readOnlyHint: true, openWorldHint: false };

/** Annotations for a tool that changes state and isn't idempotent. */
export const CHANGES: ToolAnnotations = {
  readOnlyHint: false,
  destructiveHint: false,
  idempotentHint: false,
  openWorldHint: false,
};

export const IDEMPOTENT: ToolAnnotations = { ...CHANGES, idempotentHint: true };

export interface Tool<Input = unknown> {
  /** The tool's name, in snake_case. */
  readonly name: string;
  /** A human-readable name. */
  readonly title: string;
  /** Everything an agent needs to know: what the tool does, when to use it, what it returns, and what to do next. */
  readonly description: string;
  /** The scope that the token needs. If this is a list, any one of the scopes is enough. */
  readonly scope: Scope | readonly Scope[];
  readonly hints: ToolAnnotations;
  readonly input: z.ZodType<Input>;
  /**
   * If the input identifies the job by a key, returns a request that looks up the job's id. The server sends it first, and sets
   * `job_id` in the input. A tool needs this if its API path contains the job id.
   */
  find?(input: Input): ApiRequest | undefined;
  /** Builds the tool's API request from the parsed input. */
  request(input: Input, caller: ToolCaller): ApiRequest;
  /** The schema of a successful result. If omitted, the result is documented only in `description`. */
  readonly output?: z.ZodType;
  /** Converts the API's response to the tool's result. Default: unchanged. */
  toResult?(body: JsonObject): JsonObject;
}

/** Defines a tool, inferring the input type of `request` from the `input` schema. */
export function tool<Input>(definition: Tool<Input>): Tool {
  return definition;
}

/**
 * Picks fields from an API schema and gives each a description written for agents.
 *
 * @example pick(LEASE_API.releaseLease.body, { reason: 'Why you return it, for people.' })
 */
export function pick<Shape extends Readonly<Record<string, z.ZodType>>, Name extends keyof Shape>(
  { shape }: { readonly shape: Shape },
  descriptions: Readonly<Record<Name, string>>,
): Pick<Shape, Name> {
  const fields = Object.entries<string>(descriptions).map(
    ([name, text]) => [name, shape[name]?.describe(text)] as const,
  );
  return Object.fromEntries(fields) as Pick<Shape, Name>;
}

/**
 * Builds the output schema for a call that needs a lease. `body` may be a union of objects, but MCP requires a single object
 * schema. So we merge the fields of all the objects, and make them optional.
 */
export function leaseOutput(body: z.ZodType, outcomes: readonly string[]) {
  return z
    .object(allFields(body))
    .partial()
    .extend({ outcome: z.enum([...outcomes, 'lease_lost']), ...adviceField });
}

function allFields(schema: z.core.$ZodType): z.core.$ZodShape {
  if (!(schema instanceof z.ZodUnion)) return (schema as z.ZodObject).shape;
  return Object.fromEntries(schema.options.flatMap((one) => Object.entries(allFields(one))));
}

/** The fields that identify a lease. A worker sends them with every call about its job. */
export const leaseFields = {
  job_id: jobId.describe('`job.id` from the claim.'),
  fencing_token: fencingToken.describe('`job.fencing_token` from the claim, as a string.'),
};

/** A field that a tool may add to its result. */
export const adviceField = {
  advice: z.string().optional().describe('What to do next.'),
};

/** Builds an API request for one job, renaming the tool's `job_id` field to the API's `id`. */
export function requestOfJob(
  name: CallName,
  input: JobFields & Readonly<Record<string, unknown>>,
): ApiRequest {
  const { job, ...others } = withJob(input);
  return toCallRequest(name, { id: job, ...others });
}

const jobFields = z.strictObject({
  job_id: jobId
    .optional()
    .describe("The job's `id`. Alternatively, identify the job by one of its keys."),
  ...pick(jobKey, {
    queue: "The job's queue, when looking it up by key.",
    type: "The job's type, when looking it up by key.",
    dedup_key: 'Needs `queue` or `type`.',
    debounce_key: 'Needs `type`.',
    unique_key: 'Needs `type`.',
  }),
});

type JobFields = z.infer<typeof jobFields>;

/** Builds the input schema for a tool that refers to one job, either by id or by key. */
export function jobInput<Shape extends z.ZodRawShape>(shape: Shape) {
  return jobFields.extend(shape).refine((input) => {
    const { job_id: id, ...others } = input as JobFields;
    const { job: key } = withJob(others);
    return id === undefined ? jobKey.safeParse(key).success : Object.keys(key).length === 0;
  }, 'must have either "job_id", or "queue" and "dedup_key", or "type" and one key');
}

/** Replaces the fields that identify a job with the API's single `job` field. */
export function withJob<Input extends JobFields>(input: Input) {
  const { job_id, queue, type, dedup_key, debounce_key, unique_key, ...others } = input;
  return {
    job: job_id ?? defined({ queue, type, dedup_key, debounce_key, unique_key }),
    ...others,
  };
}

/** See `Tool.find`. */
export function findByKey(input: JobFields, prefer?: 'stopped'): ApiRequest | undefined {
  const { job } = withJob(input);
  return typeof job === 'string' ? undefined : toCallRequest('findJob', { ...job, prefer });
}

/**
 * The result that tells the agent to stop working on the job. Losing a lease is an expected outcome, so it isn't marked as an
 * error.
 */
const LEASE_LOST: JsonObject = {
  outcome: 'lease_lost',
  advice:
    'This job is no longer yours: the lease has ended, the job has ended, or someone else has taken it. Stop working on it. ' +
    'Undo nothing, send no more reports about it, and claim the next job.',
};

const TOO_LONG_FOR_TEXT = 'The result is too long for the text. Read structuredContent.';

/** Turns an API response into the tool's result. A rejection becomes an error that says what to do. */
export function toToolResult(
  tool: Tool,
  { status, body }: ApiResponse,
  { scopes }: ToolCaller,
): CallToolResult {
  if (body['code'] === 'lease_lost' && status >= 400) return structured(LEASE_LOST);
  if (status >= 400) return { ...structured(fitAnswer(toRejection(body))), isError: true };
  const result = tool.toResult?.(body) ?? body;
  // Without the scope "read", a worker has no other way to get its task.
  const isOnlyCopy = Boolean(result['claim_id']) && !scopes.has('read');
  return structured(isOnlyCopy ? result : fitAnswer(result));
}

/** Removes the HTTP-specific fields from a problem document, and moves the fields that are most useful to an agent to the front. */
export function toRejection(problem: JsonObject): JsonObject {
  const { type: _type, title: _title, status: _status, ...facts } = problem;
  const { code, detail, remedy, problems, retry_after_seconds, request_id } = facts;
  return defined({ code, detail, remedy, problems, retry_after_seconds, request_id, ...facts });
}

function structured(content: JsonObject): CallToolResult {
  const text = JSON.stringify(content);
  const fits = utf8Bytes(text) <= MAX_AGENT_TEXT_BYTES;
  return {
    structuredContent: { ...content },
    // Repeat the content as text, for models that read only text.
    content: [{ type: 'text', text: fits ? text : TOO_LONG_FOR_TEXT }],
  };
}
