/** Parses and validates the untrusted input that a browser sends to a chat. See `chat.ts` for an overview. */
import * as z from 'zod';

import { waitAtMost } from '../../shared/lib/async.ts';
import { isJsonMediaType } from '../../shared/lib/http.ts';
import { parseJsonString, utf8Bytes } from '../../shared/lib/json.ts';
import { BODY_TIMEOUT_MS, MAX_KEY_CHARS, MAX_REASON_CHARS } from '../../shared/lib/limits.ts';
import { toFieldProblems } from '../../shared/lib/parse.ts';
import type { StandardSchema } from '../../shared/lib/standard-schema.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';
import type { TurnInput, TurnPayload } from './messages.ts';

/** Limited because the message and its context must fit in a job's payload together. */
const MAX_MESSAGE_BYTES = 1_000_000;
/**
 * The limit for each of `metadata` and `body`. It is low because JSON with many small values takes far longer to process than a
 * string of the same size.
 */
const MAX_FIELD_BYTES = 16_000;
const MAX_NAME_CHARS = 255;
const MAX_URL_CHARS = 4096;

export interface InputOptions<Body = unknown> {
  /**
   * A schema for the `body` that you pass to `sendMessage` or `openChat`, which can be up to 16,000 bytes. Your `access` callback
   * receives the parsed value. A missing `body` is treated as `{}`. Default: no schema, so the body must be empty.
   */
  readonly body?: StandardSchema<unknown, Body>;
  /**
   * Allows attachments with an `https:` URL on exactly these hosts, such as `files.example.com`. The provider or the SDK downloads
   * them in each turn, so list only hosts whose files you control. Default: only `data:` URLs.
   */
  readonly attachmentHosts?: readonly string[];
}

/** A validated POST request. `version` is the latest chat version that the browser has seen. */
export interface Post {
  readonly input: TurnInput;
  readonly version: unknown;
  readonly body: unknown;
}

/** An error that is turned into an HTTP response. `useChat` shows its message to the user. */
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
  // Leave out the issue's `code`. With it, `toFieldProblems` would replace our `NO_BODY` message with a generic message.
  const { path = [], message = '' } = parsed.issues[0] ?? {};
  const [problem] = toFieldProblems([{ path, message }], ['body']);
  throw new Rejection(400, `${problem?.path}: ${message}`);
}

/** Reads the JSON body. Bytes are counted as they arrive, so the size limit applies even without a `Content-Length`. */
async function readBody({ headers, body }: Request): Promise<unknown> {
  // Requiring JSON prevents CSRF, because a form on another site can't send this content type with the user's cookie.
  if (!isJsonMediaType(headers.get('content-type') ?? undefined))
    throw new Rejection(415, 'The Content-Type must be application/json.');
  const reader = (body as ReadableStream<Uint8Array> | null)?.getReader();
  const decoder = new TextDecoder();
  let [text, bytes] = ['', 0];
  const read = await waitAtMost(webTimer, BODY_TIMEOUT_MS, async () => {
    while (bytes <= MAX_MESSAGE_BYTES) {
      const piece = (await reader?.read())?.value;
      if (piece === undefined) return;
      bytes += piece.length;
      text += decoder.decode(piece, { stream: true });
    }
  });
  // Release the reader instead of cancelling it. On some hosts, cancelling closes the connection before the response is sent.
  reader?.releaseLock();
  if (bytes > MAX_MESSAGE_BYTES)
    throw new Rejection(413, 'A message is limited to 1 MB, which is about 700 KB of attachments.');
  if (read.kind !== 'value') throw new Rejection(400, 'The message did not arrive in full.');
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

/** Strips unknown fields, such as `providerMetadata`, which would let a browser set provider options. */
const USER_PART = z.discriminatedUnion(
  'type',
  [
    z.object({ type: z.literal('text'), text: z.string() }),
    z.object({
      type: z.literal('file'),
      mediaType: z.string().max(MAX_NAME_CHARS),
      // Cast instead of using `exactOptional`, which requires zod 4.3. Both behave the same here, since JSON has no `undefined`.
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

/**
 * Builds the job's payload schema, which validates the input again. Otherwise anyone who can enqueue the job could inject an
 * approved tool call into the history.
 */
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
    // Reject an empty message here. Once it is in the history, providers would reject this turn and every later one.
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

/** True if all attachment URLs are allowed. Without this check, the SDK would make the server download arbitrary URLs. */
function hasAllowedFiles(input: TurnInput, { attachmentHosts = [] }: InputOptions): boolean {
  // Match a prefix instead of parsing the URL. Parsers disagree about the host if a username or backslash precedes the first
  // slash.
  const isAllowed = (url: string): boolean =>
    /^data:[^,]*;base64,[A-Za-z0-9+/]*={0,2}$/.test(url) ||
    (url.length <= MAX_URL_CHARS &&
      attachmentHosts.some((host) => url.startsWith(`https://${host}/`)));
  return (
    'approvals' in input || input.parts.every((part) => part.type !== 'file' || isAllowed(part.url))
  );
}
