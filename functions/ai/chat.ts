/**
 * A chat for the SDK's `useChat`. Its history is in the app's table, and each request is one job, called a turn: a new message,
 * or the responses to approvals. So no job waits for the user.
 *
 *     useChat ─▶ transport.ts ─ POST ─▶ route.ts ─ enqueue ─▶ runTurn, in this file ─ save ─▶ the app's table
 *        ▲                                                       │
 *        └────────── turn.ts ◀─ watch ─ the job's stream ◀───────┘
 *
 * A turn saves twice, each time with the next version: first the input, and then the answer. If it is stopped or dies, the route
 * saves what its stream holds, with that second version. The app's `save` ignores a version that it has already. So the first
 * answer stays, and a worker that has lost its lease overwrites nothing.
 *
 * The chat's id is the dedup key. So one turn runs at a time, and a dead one blocks nothing. `messages.ts` changes the history.
 */
import { toUIMessageChunk } from 'ai';
import type { FinishReason, ModelMessage, ToolSet, UIMessage, UIMessageChunk } from 'ai';

import type { Env, HandlerJob, JobContext } from '../../shared/handlers/context.ts';
import { defineJob } from '../../shared/handlers/define-job.ts';
import type { Job, JobDefinition } from '../../shared/handlers/define-job.ts';
import { PermanentError, TransientError } from '../../shared/jobs/errors.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { utf8Bytes } from '../../shared/lib/json.ts';
import { MAX_STREAM_BYTES } from '../../shared/lib/limits.ts';
import { createStreamMask } from '../../shared/lib/mask.ts';
import { Agent } from './agent.ts';
import { toDurable } from './durable.ts';
import type { Durable } from './durable.ts';
import { addAnswer, addInput, getMessageId, toPrompt, VERSION } from './messages.ts';
import type { TurnPayload } from './messages.ts';
import { readResult } from './model.ts';
import type { StreamResult } from './model.ts';
import { fits, NEW_CHAT, serveChat, TURN } from './route.ts';
import type { ChatJobs, ChatStore } from './route.ts';
import { isToolOutput, toStartChunk, UI_STREAM } from './turn.ts';
import type { Line } from './turn.ts';

/** Results of tools leave the other half of the job's stream to the words. */
const MAX_SHOWN_RESULT_BYTES = MAX_STREAM_BYTES / 2;
const NOT_SHOWN = 'The tool has run. Its result is too large to show before a reload.';

type Answer = StreamResult & { readonly output: PromiseLike<unknown> };
type JobSetting =
  'type' | 'timeout' | 'lease' | 'maxAttempts' | 'backoff' | 'sla' | 'concurrency' | 'rateLimit';

/** The defaults for the job are a `lease` of 10 s, 5 attempts, and a `backoff` from 1 to 10 s. */
export interface ChatOptions extends ChatStore, Pick<JobDefinition, JobSetting> {
  /** Returns the result of `streamText`, with the model and the tools of `ai`. Like a handler, it runs again in each attempt. */
  readonly answer: (turn: {
    readonly chatId: string;
    readonly messages: ModelMessage[];
    readonly ai: Omit<Durable, 'stream'>;
    readonly ctx: JobContext;
  }) => Answer | PromiseLike<Answer>;
  /** Gets each finished answer. If it throws, the last call of the model is repeated. The user has seen its words, and they vanish. */
  readonly check?: (message: UIMessage) => unknown;
  /** Only for tools with a `toModelOutput`: it then also converts their results of earlier turns. */
  readonly tools?: ToolSet;
}

export interface Chat {
  /** Add it to the `jobs` of `leasehold()`. */
  readonly job: Job<string, TurnPayload, TurnPayload>;
  /**
   * Responds to the GET, POST and DELETE of `openChat`. The status is 403 if `access` says no, 400 for what is no text, `data:` file
   * or approval, 413 beyond 1,000,000 bytes, and 409 if the page is out of date.
   *
   * @param chatId 1 to 200 characters
   * @param env passed to `access`, `load` and `save`. Default: `process.env`
   * @throws what these three throw, and the errors of `jobs`
   * @example app.all('/chat/:id', (c) => chat.serve(jobs, c.req.param('id'), c.req.raw));
   */
  serve(jobs: ChatJobs, chatId: string, request: Request, env?: Env): Promise<Response>;
}

/**
 * Defines a chat whose answers survive a reload and a crash (docs/guides/run-an-ai-agent.md). The page opens it with `openChat`
 * from `leasehold/chat`.
 *
 * @throws {LeaseholdError} `config_invalid` without `access`, `load`, `save` or `answer`
 * @example
 * const chat = defineChat({
 *   type: 'chat', access, load, save,
 *   answer: ({ messages, ai }) => streamText({ model: ai.model(model), tools: ai.tools(tools), messages }),
 * });
 */
export function defineChat(options: ChatOptions): Chat {
  const { access, load, save, answer, check: _check, tools: _tools, ...settings } = options;
  for (const [name, value] of Object.entries({ access, load, save, answer }))
    if (typeof value !== 'function')
      throw new LeaseholdError(
        'config_invalid',
        `The chat "${options.type}" needs the function "${name}".`,
      );
  const job = defineJob({
    lease: '10 s',
    maxAttempts: 5,
    backoff: { initial: '1 s', max: '10 s' },
    ...settings,
    internal: true,
    schema: TURN,
    dedupKey: ({ chatId }) => chatId,
    run: (turn, ctx) => runTurn(options, turn, ctx),
  });
  const processEnv = (globalThis as { process?: { env: unknown } }).process?.env as Env;
  return {
    job,
    serve: (jobs, chatId, request, env = processEnv) =>
      serveChat({ store: options, jobs, job, chatId, env }, request),
  };
}

/** Returns why the answer has ended, or undefined if the chat has gone on without this turn. */
async function runTurn(
  options: ChatOptions,
  { id, payload: { chatId, version, input } }: HandlerJob<TurnPayload>,
  ctx: JobContext,
): Promise<FinishReason | undefined> {
  const chat = { chatId, env: ctx.env };
  // A history may be too large for a step. If it changes between attempts, the model's step notices.
  const stored = (await options.load(chat)) ?? NEW_CHAT;
  if (stored.version !== version && stored.version !== version + VERSION.withInput) {
    const { turn } = Object(stored.messages.at(-1)?.metadata) as { turn?: string };
    return turn === id ? 'other' : undefined;
  }
  if (!('approvals' in input) && !fits(stored.messages, input, true))
    throw new PermanentError('invalid_payload', 'A message may replace only one of the user.');
  const history = addInput(stored.messages, input);
  await ctx.step('save the input', async () => {
    await options.save({ ...chat, messages: history, version: version + VERSION.withInput });
    if (version === 0) await checkFence(options, { ...chat, messages: history, version });
  });

  const agent = new Agent(ctx);
  // The page must never get the provider's own words, also not while `answer` prepares.
  agent.readers += 1;
  const prompt = await toPrompt(history, options.tools);
  const result = await options.answer({ chatId, messages: prompt, ai: toDurable(agent), ctx });
  const chunks = await showAnswer(agent, result, id, ctx);
  const messages = await addAnswer(history, [toStartChunk(id, getMessageId(id, input)), ...chunks]);
  if (isFinalAnswer(chunks)) {
    await result.output.then(undefined, (error: Error) =>
      Promise.reject(new TransientError('answer_rejected', error.message)),
    );
    await options.check?.(messages.at(-1) as UIMessage);
  }
  await ctx.step('save the answer', async () => {
    await options.save({ ...chat, messages, version: version + VERSION.withAnswer });
  });
  return chunks.findLast((chunk) => chunk.type === 'finish')?.finishReason ?? 'interrupted';
}

/** A `save` without its condition works until a worker stalls. So each new chat tries an old version once. */
async function checkFence(store: ChatStore, old: Parameters<ChatStore['save']>[0]): Promise<void> {
  await store.save(old);
  const { version } = (await store.load(old)) ?? NEW_CHAT;
  if (Number.isInteger(version) && version > old.version) return;
  throw new PermanentError(
    'config_invalid',
    '"save" must write only if its version is higher than the stored one, and "load" must return that number.',
  );
}

/** Writes the SDK's stream for the page, and returns all its chunks. */
async function showAnswer(
  agent: Agent,
  result: StreamResult,
  jobId: string,
  ctx: JobContext,
): Promise<UIMessageChunk[]> {
  const chunks: UIMessageChunk[] = [];
  const ids = new Map<unknown, number>();
  const toNumber = (id: unknown) => ids.set(id, ids.get(id) ?? ids.size).get(id);
  let calls = 0;
  const mask = createStreamMask();
  let resultBytes = 0;
  await readResult(agent, result, (part, call) => {
    if (part.type === 'start-step') calls += 1;
    if (calls > 0 && call === undefined)
      throw new PermanentError(
        'config_invalid',
        '"answer" must pass ai.model(model) to streamText.',
      );
    let chunk = toUIMessageChunk(part, { tools: agent.tools, sendSources: true, sendStart: false });
    if (chunk === undefined) return;
    // The SDK's ids of approvals and parts are random, and would differ in the next attempt.
    if ('approvalId' in chunk) chunk.approvalId = `${jobId}/${toNumber(chunk.approvalId)}`;
    if ('id' in chunk) chunk.id = String(toNumber(chunk.id));
    chunks.push(chunk);
    // The page ends with the job, when the answer is saved.
    if (chunk.type.startsWith('finish') || chunk.type === 'abort') return;

    if (chunk.type === 'tool-output-available') {
      // The database counts the line as a JSON string.
      const bytes = utf8Bytes(JSON.stringify(JSON.stringify(chunk)));
      if (resultBytes + bytes <= MAX_SHOWN_RESULT_BYTES) resultBytes += bytes;
      else
        chunk = { type: 'tool-output-error', toolCallId: chunk.toolCallId, errorText: NOT_SHOWN };
    }
    // A result passes the app's transforms after its step is stored. A crash may come in between, so later attempts repeat it.
    if (call?.step === undefined && !isToolOutput(chunk)) return;
    const line: Line = [calls, call?.step ? ctx.fencingToken : null, maskDelta(chunk, mask)];
    // The first line break ends a line that a crash has cut.
    (call?.step ?? ctx).stream(`\n${JSON.stringify(line)}\n`, UI_STREAM);
  });
  return chunks;
}

/** A model repeats a signal URL in many deltas. Each gets a line of its own, where the reader of the stream could not find it. */
function maskDelta(
  chunk: UIMessageChunk,
  mask: ReturnType<typeof createStreamMask>,
): UIMessageChunk {
  if (chunk.type === 'tool-input-delta')
    return { ...chunk, inputTextDelta: mask(chunk.toolCallId, chunk.inputTextDelta) };
  return 'delta' in chunk ? { ...chunk, delta: mask(chunk.type + chunk.id, chunk.delta) } : chunk;
}

/** An answer that was aborted, or that ends in calls of tools, as for an approval, has no output to check. */
function isFinalAnswer(chunks: readonly UIMessageChunk[]): boolean {
  const lastCall = chunks.slice(chunks.findLastIndex(({ type }) => type === 'start-step'));
  const callsTool = (chunk: UIMessageChunk): boolean =>
    chunk.type === 'tool-approval-request' ||
    (chunk.type === 'tool-input-available' && chunk.providerExecuted !== true);
  return chunks.at(-1)?.type === 'finish' && !lastCall.some(callsTool);
}
