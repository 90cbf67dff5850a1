/**
 * A chat's HTTP endpoint: GET loads the chat, POST starts generating an answer, and DELETE stops the answer. See `chat.ts` for an
 * overview.
 */
import * as sdk from 'ai';
import type { UIMessage } from 'ai';

import type { Env } from '../../shared/handlers/context.ts';
import type { Job } from '../../shared/handlers/define-job.ts';
import { waitAtMost } from '../../shared/lib/async.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { utf8Bytes } from '../../shared/lib/json.ts';
import { MAX_KEY_CHARS } from '../../shared/lib/limits.ts';
import { maskJson } from '../../shared/lib/mask.ts';
import { isUuid } from '../../shared/lib/names.ts';
import { takePermit } from '../../shared/lib/permits.ts';
import { webClock, webTimer } from '../../shared/lib/web-ports.ts';
import type { Jobs } from '../app/jobs-types.ts';
import { ID, readPost, Rejection } from './input.ts';
import type { InputOptions, Post } from './input.ts';
import { addAnswer, addInput, getMessageId, VERSION } from './messages.ts';
import type { TurnInput, TurnPayload } from './messages.ts';
import { readTurn, toStartChunk } from './turn.ts';
import type { Turn } from './turn.ts';

const MAX_HISTORY_BYTES = 16_000_000;
/** Watch tokens are short-lived because they can't be revoked. The browser has to pass the `access` check to get a new one. */
const TOKEN_LIFE = '1 min';
const CANCEL_AGAIN_MS = 3000;
/**
 * Limits concurrent requests per chat, so that one user can't exhaust the connection pool. Every request loads the whole history,
 * and a stop request also polls the job that is generating the answer.
 */
const OPEN_PER_CHAT = { max: 5, ms: 30_000 };
const HEADERS = { 'cache-control': 'no-store' };

/**
 * A chat as your app stores it. `load` returns this object, and `save` receives it.
 *
 * @experimental
 */
export interface StoredChat<Message extends UIMessage = UIMessage> {
  readonly messages: Message[];
  /** An integer that increases with each save. */
  readonly version: number;
}

export const NEW_CHAT: StoredChat = { messages: [], version: 0 };

export interface ChatKey {
  readonly chatId: string;
  readonly env: Env;
}

type Awaitable<Value> = Value | PromiseLike<Value>;

export interface ChatStore<
  Context = unknown,
  Body = unknown,
  Message extends UIMessage = UIMessage,
> extends InputOptions<Body> {
  /**
   * Decides whether the request may use this chat, which might not exist yet. Access covers reading, sending messages, stopping
   * answers and approving tool calls. It is checked again every minute while a page is streaming an answer. To enforce a message
   * quota, count the calls that have a `body`, because only those requests would start a new answer.
   *
   * @returns `true` to allow the request, or `{ context }` to also pass a value to `answer`, `ui`, `tags` and `fairShare`. The
   *   context is stored and visible on the dashboard, so don't include secrets. A `Response`, such as a 429, is sent unchanged.
   *   Any other value results in a 403
   */
  readonly access: (
    chat: ChatKey & { readonly request: Request; readonly body: Body | undefined },
  ) => Awaitable<boolean | Response | { readonly context: Context }>;
  /**
   * Returns the tags for each answer's job, such as `['user:42']`, so that you can erase a user's chats
   * (docs/guides/personal-data.md).
   */
  readonly tags?: (turn: {
    readonly chatId: string;
    readonly context: Context;
  }) => readonly string[];
  /** The maximum size of the history, in bytes of JSON. A message that would exceed it gets a 413. Default: 16,000,000. */
  readonly maxHistoryBytes?: number;
  /** Returns the chat as last saved, or null or undefined for a new chat. Don't read from a cache or a replica. */
  readonly load: (chat: ChatKey) => Awaitable<StoredChat<Message> | null | undefined>;
  /**
   * Stores the whole history if `version` is higher than the stored version, and must do nothing otherwise. Each chat's first job
   * tests this rule, and dies with `config_invalid` if `save` breaks it.
   *
   * @example
   * insert into chats (id, messages, version) values ($1, $2, $3)
   * on conflict (id) do update set messages = $2, version = $3 where chats.version < $3
   */
  readonly save: (chat: ChatKey & StoredChat<Message>) => unknown;
}

export type ChatJobs = Pick<Jobs, 'enqueue' | 'get' | 'list' | 'cancel' | 'watch' | 'watchToken'>;

interface Route extends ChatKey {
  readonly store: ChatStore;
  readonly jobs: ChatJobs;
  readonly job: Job<string, TurnPayload, TurnPayload>;
}

interface ChatState extends StoredChat {
  /** The id of the chat's latest job, if that job hasn't ended yet. */
  readonly activeJobId?: string | undefined;
  /**
   * The job that answers the user's latest input, as long as its answer hasn't been saved. `messages` already includes that
   * input.
   */
  readonly turn?: TurnPayload & { readonly id: string };
}

/** See `Chat.serve`. */
export async function serveChat(route: Route, request: Request): Promise<Response> {
  try {
    return await respond(route, request);
  } catch (error) {
    if (!(error instanceof Rejection)) throw error;
    return new Response(error.message, {
      status: error.status,
      headers: { ...HEADERS, allow: 'GET, POST, DELETE' },
    });
  }
}

async function respond(route: Route, request: Request): Promise<Response> {
  const { store, chatId, env } = route;
  if (!ID.safeParse(chatId).success)
    throw new Rejection(400, `A chat id must be 1 to ${MAX_KEY_CHARS} characters.`);
  const reading = request.method === 'POST' ? readPost(request, store) : undefined;
  // Defer validation errors until after the access check, so that only authorized callers see them.
  const body = (await reading?.catch(() => undefined))?.body;
  const verdict: unknown = await store.access({ chatId, env, request, body });
  // Avoid `instanceof`, because some servers replace the global `Response` class.
  if (Object.prototype.toString.call(verdict) === '[object Response]') return verdict as Response;
  // `context` must be the only key. Otherwise, returning a database row with a `context` column would accidentally grant access.
  if (verdict !== true && Object.keys(verdict ?? {}).join() !== 'context')
    throw new Rejection(403, 'You do not have access to this chat.');
  const { context } = verdict as { context?: unknown };
  const post = await reading;
  const giveBack = takePermit(store, chatId, webClock.now(), OPEN_PER_CHAT);
  if (!giveBack) throw new Rejection(429, 'This chat has too many requests. Please try again.');
  const result = post ? beginTurn(route, post, context) : runMethod(route, request);
  return Response.json(await result.finally(giveBack), { headers: HEADERS });
}

async function runMethod(route: Route, request: Request): Promise<object> {
  switch (request.method) {
    case 'GET': {
      const query = new URL(request.url).searchParams;
      if (query.has('turn')) return await renewToken(route, query.get('turn') ?? '');
      const { messages, version, turn } = await readChat(route);
      return {
        messages: maskJson(query.has('resume') ? messages.slice(-2) : messages),
        version,
        turn: turn && (await toTurn(route, turn.id, turn)),
      };
    }
    case 'DELETE':
      await endTurn(route, await readChat(route));
      return {};
    default:
      throw new Rejection(405, 'Use GET, POST or DELETE.');
  }
}

/**
 * Issues a new token for streaming an answer. This works even after the answer is complete, because a browser that was offline
 * still has to read the rest.
 */
async function renewToken({ jobs, job, chatId }: Route, id: string): Promise<Turn['token']> {
  const found = isUuid(id) ? await jobs.get(id) : undefined;
  const isTurn = found?.type === job.type && found.queue === job.queue;
  if (!isTurn || (found.payload as TurnPayload).chatId !== chatId)
    throw new Rejection(404, 'This chat has no such turn.');
  return await jobs.watchToken(id, { expiresIn: TOKEN_LIFE });
}

async function readChat(route: Route): Promise<ChatState> {
  const { store, jobs, job, chatId, env } = route;
  // Read the job before the history. That way, if the job finishes between the two reads, the history includes its answer.
  const [last] = (await jobs.list(job, { queue: job.queue, dedupKey: chatId, limit: 1 })).jobs;
  const { messages, version } = (await store.load({ chatId, env })) ?? NEW_CHAT;
  if (last?.payload?.chatId !== chatId || last.state === 'succeeded') return { messages, version };
  const { id, payload, state } = last;
  const activeJobId = state === 'dead' || state === 'cancelled' ? undefined : id;
  const isOpen = version === payload.version || version === payload.version + VERSION.withInput;
  // If no chat is stored (version 0) and its last job has ended, the app may have deleted the chat. Don't recover the messages
  // from that job, because saving them would bring the chat back.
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

/** Stops the answer in progress and saves the text so far. If this crashes partway, the next request finishes the work. */
async function endTurn({ store, jobs, chatId, env }: Route, chat: ChatState): Promise<StoredChat> {
  const { turn, activeJobId } = chat;
  if (turn === undefined) {
    if (activeJobId === undefined) return chat;
    // The previous job is still active, and must end before the next can start, because a chat's jobs all share one dedup key. If
    // the job has already saved its answer, give it a moment to finish before cancelling it.
    const { turn: savedBy } = Object(chat.messages.at(-1)?.metadata) as { turn?: string };
    if (savedBy !== activeJobId || !(await endsSoon(jobs, activeJobId)))
      await stopJob(jobs, activeJobId, 'The chat has changed.');
    return chat;
  }
  if (activeJobId !== undefined) await stopJob(jobs, activeJobId, 'Stopped by the user.');
  const chunks = [toStartChunk(turn.id, getMessageId(turn.id, turn.input))];
  for await (const chunk of readTurn(jobs.watch(turn.id), chat.messages.at(-1))) chunks.push(chunk);
  const messages = await addAnswer(chat.messages, chunks);
  await store.save({ chatId, env, messages, version: turn.version + VERSION.withAnswer });
  // Reload the chat, because the job may have saved its answer first.
  const saved = (await store.load({ chatId, env })) ?? NEW_CHAT;
  return { messages: saved.messages, version: saved.version };
}

/**
 * Cancels the job repeatedly until it ends. If the job's worker has died, a cancel can't end the job until the lease expires.
 * Cancelling again at that point ends the job immediately, instead of at the dispatcher's next scheduled run.
 */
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

async function beginTurn(route: Route, post: Post, context: unknown): Promise<Turn> {
  const { store, jobs, job, chatId } = route;
  const { input } = post;
  const chat = await readChat(route);
  const latest = chat.turn ? chat.turn.version + VERSION.withAnswer : chat.version;
  if (!fits(chat.messages, input, post.version === latest))
    throw new Rejection(409, 'The chat has changed. Please reload.');
  const bytes =
    'approvals' in input ? 0 : utf8Bytes(JSON.stringify(addInput(chat.messages, input)));
  if (bytes > (store.maxHistoryBytes ?? MAX_HISTORY_BYTES))
    throw new Rejection(413, 'This chat is full. Please start a new one.');
  const { version } = await endTurn(route, chat);
  const payload = { chatId, version, input, ...(context !== undefined && { context }) };
  const tags = store.tags?.({ chatId, context });
  const added = await jobs
    .enqueue(job, payload, { ...(tags && { tags }) })
    .catch((error: unknown) => {
      const isInvalid = error instanceof LeaseholdError && error.code === 'invalid_request';
      throw isInvalid
        ? new Rejection(400, `The message or its context cannot be stored. ${error.message}`)
        : error;
    });
  if (added.outcome === 'duplicate')
    throw new Rejection(409, 'Another message was sent first. Please reload.');
  return await toTurn(route, added.id, { version, input });
}

/**
 * True if the user's input can be applied to the chat's history.
 * - A message with a new id is always allowed.
 * - A message with an existing id is an edit, and only user messages can be edited. An edit deletes all later messages, so we
 *   reject it if it comes from a stale tab or a duplicate request.
 * - Tool approvals must answer every approval request in the last message.
 */
export function fits(
  history: readonly UIMessage[],
  input: TurnInput,
  isUpToDate: boolean,
): boolean {
  if (!('approvals' in input))
    return history.every(({ id, role }) => id !== input.id || (role === 'user' && isUpToDate));
  const asks = (messages: readonly UIMessage[]): boolean =>
    messages
      .at(-1)
      ?.parts.some((part) => sdk.isToolUIPart(part) && part.state === 'approval-requested') ??
    false;
  return asks(history) && !asks(addInput(history, input));
}

async function toTurn(
  { jobs }: Route,
  jobId: string,
  { version, input }: Omit<TurnPayload, 'chatId'>,
): Promise<Turn> {
  return {
    token: await jobs.watchToken(jobId, { expiresIn: TOKEN_LIFE }),
    messageId: getMessageId(jobId, input),
    version: version + VERSION.withAnswer,
  };
}
