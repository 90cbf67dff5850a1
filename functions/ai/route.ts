/** The three calls of a chat: GET opens it, POST begins a turn, and DELETE stops one. `chat.ts` has the overview. */
import { isToolUIPart } from 'ai';
import type { UIMessage, UIMessageChunk } from 'ai';
import * as z from 'zod';

import type { Env } from '../../shared/handlers/context.ts';
import type { Job } from '../../shared/handlers/define-job.ts';
import { waitAtMost } from '../../shared/lib/async.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { isJsonMediaType } from '../../shared/lib/http.ts';
import { parseJsonString } from '../../shared/lib/json.ts';
import { BODY_TIMEOUT_MS, MAX_KEY_CHARS, MAX_REASON_CHARS } from '../../shared/lib/limits.ts';
import { maskJson } from '../../shared/lib/mask.ts';
import { takePermit } from '../../shared/lib/permits.ts';
import type { StandardSchema } from '../../shared/lib/standard-schema.ts';
import { webClock, webTimer } from '../../shared/lib/web-ports.ts';
import type { Jobs } from '../jobs.ts';
import { addAnswer, addInput, getMessageId, VERSION } from './messages.ts';
import type { Input, TurnPayload } from './messages.ts';
import { readTurn } from './turn.ts';
import type { Turn } from './turn.ts';

/** The message must fit into the payload of a job. */
const MAX_MESSAGE_BYTES = 1_000_000;
const CANCEL_AGAIN_MS = 3000;
/** Each request loads the whole history, and one that stops a turn polls its job. So one user must not fill the pool. */
const OPEN_PER_CHAT = { max: 5, ms: 30_000 };
const HEADERS = { 'cache-control': 'no-store' };

/** A row of the app's table. */
export interface StoredChat {
  readonly messages: UIMessage[];
  /** A whole number that grows with each save. */
  readonly version: number;
}

export const NEW_CHAT: StoredChat = { messages: [], version: 0 };

interface ChatKey {
  readonly chatId: string;
  readonly env: Env;
}

type Awaitable<Value> = Value | PromiseLike<Value>;

export interface ChatStore {
  /** Whether this request may read, continue, stop and approve this chat, which may be new. Anything but `true` means no. */
  readonly access: (chat: ChatKey & { readonly request: Request }) => Awaitable<boolean>;
  /** Returns what was saved last, or nothing for a new chat. Do not read from a cache or a replica. */
  readonly load: (chat: ChatKey) => Awaitable<StoredChat | null | undefined>;
  /**
   * Stores the whole history, but only if `version` is higher than the stored one. Otherwise it must do nothing. The first turn of
   * each chat tests this, and dies with `config_invalid` if it does not hold.
   *
   * @example
   * insert into chats (id, messages, version) values ($1, $2, $3)
   * on conflict (id) do update set messages = $2, version = $3 where chats.version < $3
   */
  readonly save: (chat: ChatKey & StoredChat) => unknown;
}

export type ChatJobs = Pick<Jobs, 'enqueue' | 'list' | 'cancel' | 'watch' | 'watchToken'>;

interface Route extends ChatKey {
  readonly store: ChatStore;
  readonly jobs: ChatJobs;
  readonly job: Job<string, TurnPayload, TurnPayload>;
}

interface ChatState extends StoredChat {
  /** The last job, until it has ended. */
  readonly activeJobId?: string | undefined;
  /** The last turn, until its answer is saved. `messages` has its input. */
  readonly turn?: TurnPayload & { readonly id: string };
}

/** Becomes a response. `useChat` shows its text to the user. */
class Rejection extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** See `Chat.serve`. */
export async function serveChat(route: Route, request: Request): Promise<Response> {
  try {
    return Response.json(await respond(route, request), { headers: HEADERS });
  } catch (error) {
    if (!(error instanceof Rejection)) throw error;
    return new Response(error.message, {
      status: error.status,
      headers: { ...HEADERS, allow: 'GET, POST, DELETE' },
    });
  }
}

async function respond(route: Route, request: Request): Promise<object> {
  const { store, chatId, env } = route;
  if (!ID.safeParse(chatId).success)
    throw new Rejection(400, `The id of a chat has 1 to ${MAX_KEY_CHARS} characters.`);
  const verdict: unknown = await store.access({ chatId, env, request });
  if (verdict !== true) throw new Rejection(403, 'You may not open this chat.');
  const giveBack = takePermit(store, chatId, webClock.now(), OPEN_PER_CHAT);
  if (!giveBack) throw new Rejection(429, 'This chat has too many requests. Please try again.');
  return await runMethod(route, request).finally(giveBack);
}

async function runMethod(route: Route, request: Request): Promise<object> {
  switch (request.method) {
    case 'GET': {
      const { messages, version, turn } = await readChat(route);
      return {
        messages: maskJson(messages),
        version,
        turn: turn && (await toTurn(route, turn.id, turn)),
      };
    }
    case 'POST':
      return await beginTurn(route, await readBody(request));
    case 'DELETE':
      await endTurn(route, await readChat(route));
      return {};
    default:
      throw new Rejection(405, 'Use GET, POST or DELETE.');
  }
}

async function readChat(route: Route): Promise<ChatState> {
  const { store, jobs, job, chatId, env } = route;
  // First the job, then the history: if the job ends in between, the history has its answer.
  const [last] = (await jobs.list(job, { queue: job.queue, dedupKey: chatId, limit: 1 })).jobs;
  const { messages, version } = (await store.load({ chatId, env })) ?? NEW_CHAT;
  if (last?.payload?.chatId !== chatId || last.state === 'succeeded') return { messages, version };
  const { id, payload, state } = last;
  const activeJobId = state === 'dead' || state === 'cancelled' ? undefined : id;
  const isOpen = version === payload.version || version === payload.version + VERSION.withInput;
  // An old job must not bring back a chat that the app has deleted.
  if (!isOpen || (version === 0 && activeJobId === undefined))
    return { messages, version, activeJobId };
  const chat = {
    messages: addInput(messages, payload.input),
    version,
    activeJobId,
    turn: { ...payload, id },
  };
  return activeJobId === undefined ? await endTurn(route, chat) : chat;
}

/** Stops the open turn, and saves what it has said. After a crash in here, the next request does it. */
async function endTurn({ store, jobs, chatId, env }: Route, chat: ChatState): Promise<StoredChat> {
  const { turn, activeJobId } = chat;
  if (turn === undefined) {
    if (activeJobId === undefined) return chat;
    // The job still holds the dedup key. If it has saved its answer, it is about to end by itself.
    const { turn: savedBy } = Object(chat.messages.at(-1)?.metadata) as { turn?: string };
    if (savedBy !== activeJobId || !(await endsSoon(jobs, activeJobId)))
      await stopJob(jobs, activeJobId, 'The chat has changed.');
    return chat;
  }
  if (activeJobId !== undefined) await stopJob(jobs, activeJobId, 'Stopped by the user.');
  const chunks: UIMessageChunk[] = [];
  for await (const chunk of readTurn(
    turn.id,
    getMessageId(turn.id, turn.input),
    jobs.watch(turn.id),
  ))
    chunks.push(chunk);
  const messages = await addAnswer(chat.messages, chunks);
  await store.save({ chatId, env, messages, version: turn.version + VERSION.withAnswer });
  // The job may have been faster.
  const saved = (await store.load({ chatId, env })) ?? NEW_CHAT;
  return { messages: saved.messages, version: saved.version };
}

/** If the job's function is gone, a cancel after the end of its lease ends it. The host's own clock may come much later. */
async function stopJob(jobs: ChatJobs, id: string, reason: string): Promise<void> {
  do await jobs.cancel(id, { reason });
  while (!(await endsSoon(jobs, id)));
}

async function endsSoon(jobs: ChatJobs, id: string): Promise<boolean> {
  const waited = await waitAtMost(webTimer, CANCEL_AGAIN_MS, async (signal) => {
    for await (const _ of jobs.watch(id, { signal }));
  });
  if (waited.kind === 'error') throw waited.error;
  return waited.kind === 'value';
}

async function beginTurn(route: Route, body: unknown): Promise<Turn> {
  const { jobs, job, chatId } = route;
  const input = parseInput(body);
  const chat = await readChat(route);
  const latest = chat.turn ? chat.turn.version + VERSION.withAnswer : chat.version;
  const isUpToDate = (body as { version?: unknown }).version === latest;
  if (!fits(chat.messages, input, isUpToDate))
    throw new Rejection(409, 'The chat has changed. Please reload.');
  const { version } = await endTurn(route, chat);
  const added = await jobs.enqueue(job, { chatId, version, input }).catch((error: unknown) => {
    const isInvalid = error instanceof LeaseholdError && error.code === 'invalid_request';
    throw isInvalid ? new Rejection(400, 'The message cannot be stored.') : error;
  });
  if (added.outcome === 'duplicate')
    throw new Rejection(409, 'Another message came first. Please reload.');
  return await toTurn(route, added.id, { version, input });
}

/**
 * A message may replace only one of the user's own. That deletes all after it, so neither an old tab nor a repeated request may.
 * Approvals must respond to all that the last message asks.
 */
export function fits(history: readonly UIMessage[], input: Input, isUpToDate: boolean): boolean {
  if (!('approvals' in input))
    return history.every(({ id, role }) => id !== input.id || (role === 'user' && isUpToDate));
  const asks = (messages: readonly UIMessage[]): boolean =>
    messages
      .at(-1)
      ?.parts.some((part) => isToolUIPart(part) && part.state === 'approval-requested') ?? false;
  return asks(history) && !asks(addInput(history, input));
}

async function toTurn(
  { jobs }: Route,
  jobId: string,
  { version, input }: Omit<TurnPayload, 'chatId'>,
): Promise<Turn> {
  return {
    token: await jobs.watchToken(jobId, '1 day'),
    messageId: getMessageId(jobId, input),
    version: version + VERSION.withAnswer,
  };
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
    throw new Rejection(413, 'A message may have 1 MB, which is about 700 KB of attachments.');
  const json = parseJsonString(text);
  if (json.ok) return json.value;
  throw new Rejection(400, 'The message is not JSON that can be stored.');
}

const ID = z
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
      mediaType: z.string(),
      filename: z.string().exactOptional(),
      // The SDK would download any other URL from the server.
      url: z
        .string()
        .regex(
          /^data:[^,]*;base64,[A-Za-z0-9+/]*={0,2}$/,
          'An attachment must be a data: URL in base64.',
        ),
    }),
  ],
  'A message may have only texts and files.',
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
export const TURN: StandardSchema<TurnPayload, TurnPayload> = z.object({
  chatId: ID,
  version: z.int(),
  input: z.union([
    USER_MESSAGE,
    z.object({ id: ID, approvals: z.array(APPROVAL.extend({ approved: z.boolean() })) }),
  ]),
});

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
  'This is no message of a user.',
);

function parseInput(body: unknown): Input {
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
    'This chat takes messages and approvals, but no results of tools that run in the browser.',
  );
}
