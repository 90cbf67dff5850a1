/** What a tool is, how it takes its fields from the API, and how the API's response becomes its result. */
import type { CallToolResult, ToolAnnotations } from '@modelcontextprotocol/server';
import * as z from 'zod';

import { toCallRequest } from '../../shared/api/calls.ts';
import type { CallName } from '../../shared/api/calls.ts';
import { invalidRequest } from '../../shared/lib/errors.ts';
import { fencingToken, jobId } from '../../shared/lib/fields.ts';
import { utf8Bytes } from '../../shared/lib/json.ts';
import type { JsonObject } from '../../shared/lib/json.ts';
import { MAX_AGENT_TEXT_BYTES } from '../../shared/lib/limits.ts';
import type { Scope } from '../../shared/lib/names.ts';
import { parseWith } from '../../shared/lib/parse.ts';
import type { ApiResponse, ApiRequest } from './api-call.ts';

/** The part of a caller that tools need. */
export interface ToolCaller {
  /** The only queues that the token may use. Undefined: all. */
  readonly queues: ReadonlySet<string> | undefined;
  readonly scopes: ReadonlySet<string>;
}

export const READ_ONLY: ToolAnnotations = { readOnlyHint: true, openWorldHint: false };

/** A call that changes something. Repeating it may change more. */
export const CHANGES: ToolAnnotations = {
  readOnlyHint: false,
  destructiveHint: false,
  idempotentHint: false,
  openWorldHint: false,
};

/** A call that changes something, and that agents can safely repeat. */
export const IDEMPOTENT: ToolAnnotations = { ...CHANGES, idempotentHint: true };

interface ToolTexts {
  /** In snake_case. */
  readonly name: string;
  /** For people. */
  readonly title: string;
  /** Everything an agent must know: what the tool does, when to use it, what it returns, and what to do then. */
  readonly description: string;
  /** The scope that the token needs. A list: one of them is enough. */
  readonly scope: Scope | readonly Scope[];
  readonly hints: ToolAnnotations;
  /** Schema of a successful result. Undefined: the result is the document that the description names. */
  readonly output?: z.ZodType;
  /** Converts the API's response to the tool's result. Default: unchanged. */
  toResult?(body: JsonObject): JsonObject;
}

interface ToolDefinition<Input extends z.ZodType> extends ToolTexts {
  readonly input: Input;
  /** Creates the only API call that the tool makes. */
  request(input: z.output<Input>, caller: ToolCaller): ApiRequest;
}

/** A tool for agents. Each tool makes one API call. */
export interface Tool extends ToolTexts {
  readonly input: z.ZodType;
  /** @throws {LeaseholdError} `invalid_request` that names the invalid fields */
  request(args: unknown, caller: ToolCaller): ApiRequest;
}

/** @example export const release = tool({ name: 'release', …, input: z.strictObject({ … }), request: (input) => … }) */
export function tool<Input extends z.ZodType>(definition: ToolDefinition<Input>): Tool {
  return {
    ...definition,
    request: (args, caller) => {
      const parsed = parseWith(definition.input, args);
      if (!parsed.ok) throw invalidRequest(parsed.problems);
      return definition.request(parsed.value, caller);
    },
  };
}

/**
 * Takes fields from a schema of the API, each with a description for agents.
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

/** The output of a call that needs a lease. MCP allows only one object, so the fields of all variants of `body` are optional. */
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

/** Fields that identify the lease. Every call of the worker needs them. */
export const leaseFields = {
  job_id: jobId.describe('`job.id` from the claim.'),
  fencing_token: fencingToken.describe('`job.fencing_token` from the claim, as a string.'),
};

/** A field that a tool may add to its result. */
export const adviceField = {
  advice: z.string().optional().describe('What to do next.'),
};

/** Creates an API call about one job. The API names the job `id`, the tools name it `job_id`. */
export function requestOfJob(
  name: CallName,
  { job_id, ...others }: { readonly job_id: string; readonly [field: string]: unknown },
): ApiRequest {
  return toCallRequest(name, { id: job_id, ...others });
}

/** A lost lease is an expected outcome, not an error. The agent must learn that it has to stop. */
const LEASE_LOST: JsonObject = {
  outcome: 'lease_lost',
  advice:
    'This job is no longer yours: the lease has ended, the job has ended, or someone else has taken it. Stop working on it. ' +
    'Undo nothing, send no more reports about it, and claim the next job.',
};

const TOO_LONG_FOR_TEXT = 'The result is too long for the text. Read structuredContent.';

/** The fields of a problem document that help an agent. They come first. */
const PROBLEM_MEMBERS = [
  'code',
  'detail',
  'remedy',
  'problems',
  'retry_after_seconds',
  'request_id',
] as const;

/** Turns an API response into the tool's result. A rejection becomes an error that says what to do. */
export function toToolResult(tool: Tool, { status, body }: ApiResponse): CallToolResult {
  if (status < 400) return structured(tool.toResult?.(body) ?? body);
  if (body['code'] === 'lease_lost') return structured(LEASE_LOST);
  return { ...structured(toRejection(body)), isError: true };
}

/** Removes the fields of a problem document that only HTTP needs. */
export function toRejection(problem: JsonObject): JsonObject {
  const { type: _type, title: _title, status: _status, ...facts } = problem;
  const first = PROBLEM_MEMBERS.flatMap((name) => {
    const value = facts[name];
    return value === undefined ? [] : [[name, value] as const];
  });
  return { ...Object.fromEntries(first), ...facts };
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
