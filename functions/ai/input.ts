/** Reads what a browser sends to a chat. None of it is trusted. `chat.ts` has the overview. */
import * as z from 'zod';

import { waitAtMost } from '../../shared/lib/async.ts';
import { isJsonMediaType } from '../../shared/lib/http.ts';
import { parseJsonString, utf8Bytes } from '../../shared/lib/json.ts';
import { BODY_TIMEOUT_MS, MAX_KEY_CHARS, MAX_REASON_CHARS } from '../../shared/lib/limits.ts';
import { toFieldProblems } from '../../shared/lib/parse.ts';
import type { StandardSchema } from '../../shared/lib/standard-schema.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';
import type { TurnInput, TurnPayload } from './messages.ts';

/** The message must fit into the payload of a job, beside its context. */
const MAX_MESSAGE_BYTES = 1_000_000;
/** For `metadata`, and for `body`. JSON of many small values costs far more time than a text of its size. */
const MAX_FIELD_BYTES = 16_000;
const MAX_NAME_CHARS = 255;
const MAX_URL_CHARS = 4096;

export interface InputOptions<Body = unknown> {
  /**
   * Parses the `body` of `sendMessage` and `openChat`, of up to 16,000 bytes, for `access`. A request without one counts as `{}`.
   * Default: any field is rejected.
   */
  readonly body?: StandardSchema<unknown, Body>;
  /**
   * Allows attachments with an `https:` URL on exactly these hosts, such as `files.example.com`. The provider or the SDK downloads
   * them in each turn, so list only hosts whose files you control. Default: only `data:` URLs.
   */
  readonly attachmentHosts?: readonly string[];
}

/** A POST that has passed all checks. `version` is the last one that its page knows. */
export interface Post {
  readonly input: TurnInput;
  readonly version: unknown;
  readonly body: unknown;
}

/** Becomes a response. `useChat` shows its text to the user. */
export class Rejection extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** @throws {Rejection} */
export async function readPost(request: Request, options: InputOptions): Promise<Post> {
  const json = await readBody(request);
  const { version, metadata, body = {} } = Object(json) as Record<string, unknown>;
  for (const [name, value] of Object.entries({ metadata, body }))
    if (utf8Bytes(JSON.stringify(value ?? null)) > MAX_FIELD_BYTES)
      throw new Rejection(413, `A message's "${name}" is limited to ${MAX_FIELD_BYTES} bytes.`);
  const input = parseInput(json);
  if (!hasAllowedFiles(input, options)) throw new Rejection(400, FILE_RULE);
  const schema: StandardSchema = options.body ?? NO_BODY;
  const parsed = await schema['~standard'].validate(body);
  if (parsed.issues === undefined) return { input, version, body: parsed.value };
  // Without the issue's code, for which `toFieldProblems` would replace the advice of `NO_BODY`.
  const { path = [], message = '' } = parsed.issues[0] ?? {};
  const [problem] = toFieldProblems([{ path, message }], ['body']);
  throw new Rejection(400, `${problem?.path}: ${message}`);
}

/** Counts the bytes that arrive, so the limit also holds without a `Content-Length`. */
async function readBody({ headers, body }: Request): Promise<unknown> {
  // A form on another site cannot send this type with the user's cookie.
  if (!isJsonMediaType(headers.get('content-type') ?? undefined))
    throw new Rejection(415, 'The Content-Type must be application/json.');
  const reader = (body as ReadableStream<Uint8Array> | null)?.getReader();
  const decoder = new TextDecoder();
  let [text, bytes] = ['', 0];
  await waitAtMost(webTimer, BODY_TIMEOUT_MS, async () => {
    while (bytes <= MAX_MESSAGE_BYTES) {
      const piece = (await reader?.read())?.value;
      if (piece === undefined) return;
      bytes += piece.length;
      text += decoder.decode(piece, { stream: true });
    }
  });
  // Cancelling would close the connection on some hosts, before the user has the response.
  reader?.releaseLock();
  if (bytes > MAX_MESSAGE_BYTES)
    throw new Rejection(413, 'A message is limited to 1 MB, which is about 700 KB of attachments.');
  const json = parseJsonString(text);
  if (json.ok) return json.value;
  throw new Rejection(
    400,
    'The message is not valid JSON, or contains values that cannot be stored.',
  );
}

const FILE_RULE =
  'An attachment must be a data: URL in base64, or an https: URL on one of the "attachmentHosts".';
const NO_BODY = z.strictObject({}, 'To accept extra fields, pass a "body" schema to defineChat.');

export const ID = z
  .string()
  .max(MAX_KEY_CHARS)
  .regex(/^[^\p{Cc}\p{Cs}]+$/u);

/** Other fields are dropped, such as `providerMetadata`, with which a browser could set options of the provider. */
const USER_PART = z.discriminatedUnion(
  'type',
  [
    z.object({ type: z.literal('text'), text: z.string() }),
    z.object({
      type: z.literal('file'),
      mediaType: z.string().max(MAX_NAME_CHARS),
      // `exactOptional` needs zod 4.3. JSON has no `undefined`, so only the type differs.
      filename: z
        .string()
        .max(MAX_NAME_CHARS)
        .optional() as unknown as z.ZodExactOptional<z.ZodString>,
      url: z.string(),
    }),
  ],
  'A message can contain only text and files.',
);

const APPROVAL = z.object({
  id: ID,
  approved: z.boolean().optional(),
  reason: z.string().max(MAX_REASON_CHARS).optional(),
});

const USER_MESSAGE = z.object({
  id: ID,
  role: z.literal('user'),
  parts: z.array(USER_PART).min(1).max(100),
  metadata: z.unknown().optional(),
});

/** The job checks its input too. Otherwise whoever can add it could put an approved call of a tool into the history. */
export function toTurnSchema(options: InputOptions): StandardSchema<TurnPayload> {
  const approvals = z.array(APPROVAL.extend({ approved: z.boolean() }));
  return z.object({
    chatId: ID,
    version: z.int(),
    input: z
      .union([USER_MESSAGE, z.object({ id: ID, approvals })])
      .refine((input) => hasAllowedFiles(input, options), FILE_RULE),
    context: z.unknown().optional(),
  });
}

const MESSAGE = z.discriminatedUnion(
  'role',
  [
    USER_MESSAGE,
    z.object({
      id: ID,
      role: z.literal('assistant'),
      parts: z.array(z.object({ state: z.string().optional(), approval: APPROVAL.optional() })),
    }),
  ],
  'This is not a user message.',
);

function parseInput(body: unknown): TurnInput {
  const { data: message, error } = MESSAGE.safeParse(body);
  if (message === undefined) throw new Rejection(400, error.issues[0]?.message ?? '');
  if (message.role === 'user') {
    // Providers reject an empty message, also in each later turn.
    if (message.parts.some((part) => part.type === 'file' || part.text.trim() !== ''))
      return message;
    throw new Rejection(400, 'The message is empty.');
  }
  const approvals = message.parts.flatMap(({ state, approval }) =>
    state === 'approval-responded' && approval
      ? [{ ...approval, approved: approval.approved === true }]
      : [],
  );
  if (approvals.length > 0) return { id: message.id, approvals };
  throw new Rejection(
    400,
    'This chat accepts messages and approvals, but not results from tools that run in the browser.',
  );
}

/** The SDK would download any URL from the server. */
function hasAllowedFiles(input: TurnInput, { attachmentHosts = [] }: InputOptions): boolean {
  // A prefix, because parsers of URLs disagree about the host if a user name or a backslash comes before the first slash.
  const isAllowed = (url: string): boolean =>
    /^data:[^,]*;base64,[A-Za-z0-9+/]*={0,2}$/.test(url) ||
    (url.length <= MAX_URL_CHARS &&
      attachmentHosts.some((host) => url.startsWith(`https://${host}/`)));
  return (
    'approvals' in input || input.parts.every((part) => part.type !== 'file' || isAllowed(part.url))
  );
}
