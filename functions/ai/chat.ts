/**
 * A chat backend for the SDK's `useChat`. The history lives in the app's own table. Each request, which is either a new message
 * or a set of approval responses, runs as one job called a turn. This way, no job ever waits for the user.
 *
 *     useChat ─▶ transport.ts ─ POST ─▶ route.ts ─ enqueue ─▶ runTurn, in this file ─ save ─▶ the app's table
 *        ▲                                                       │
 *        └────────── turn.ts ◀─ watch ─ the job's stream ◀───────┘ answer.ts
 *
 * A turn saves the chat twice, incrementing the chat's version each time: first with the input, and then with the answer. If the
 * turn is stopped or dies, route.ts makes the second save instead, with the partial answer from the job's stream. The app's
 * `save` ignores any version that it already has, so the first saved answer wins, and a worker that lost its lease can't
 * overwrite anything.
 *
 * The chat id is the dedup key, so only one turn runs at a time, and a dead turn doesn't block the next. `input.ts` validates
 * what the browser sends, and `messages.ts` updates the history.
 */
import type {
  FinishReason,
  InferUIMessageChunk,
  ModelMessage,
  ToolSet,
  UIMessage,
  UIMessageChunk,
} from 'ai';

import type { Env, HandlerJob, JobContext } from '../../shared/handlers/context.ts';
import { defineJob } from '../../shared/handlers/define-job.ts';
import type { Job, JobDefinition } from '../../shared/handlers/define-job.ts';
import { PermanentError, TransientError } from '../../shared/jobs/errors.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { AnswerWriter } from './answer.ts';
import type { UiOptions } from './answer.ts';
import { toDurable } from './durable.ts';
import type { Durable } from './durable.ts';
import { toTurnSchema } from './input.ts';
import { addAnswer, addInput, getMessageId, toPrompt, VERSION } from './messages.ts';
import type { TurnPayload } from './messages.ts';
import type { StreamResult } from './model.ts';
import { fits, NEW_CHAT, serveChat } from './route.ts';
import type { ChatJobs, ChatStore } from './route.ts';
import { toStartChunk } from './turn.ts';
import type { TurnResult } from './turn.ts';
import { checkSdkVersion } from './version.ts';

/**
 * Message metadata above this size is left out of the job's result, where it might not fit. The browser then keeps the metadata
 * that it received from the stream.
 */
const MAX_RESULT_METADATA_CHARS = 64_000;

type Answer = StreamResult & { readonly output: PromiseLike<unknown> };
type JobSetting =
  'type' | 'timeout' | 'lease' | 'maxAttempts' | 'backoff' | 'sla' | 'concurrency' | 'rateLimit';

/**
 * Adds data parts and sources to the answer, like the `writer` in the SDK's `createUIMessageStream`.
 *
 * @experimental
 */
export interface ChatWriter<Message extends UIMessage = UIMessage> {
  /**
   * Adds a data or source part to the answer, replacing any earlier part with the same `type` and `id`. A `transient` part only
   * reaches `onData`, and isn't saved. Once the answer has ended, this does nothing.
   *
   * If a tool is retried, the browser drops the parts that it wrote before. Code outside tools should write the same parts in
   * every attempt.
   *
   * @throws {PermanentError} `invalid_step` if you write a non-transient part inside your own `ctx.step`; `tool_result_too_large`
   *   if one tool's parts exceed 1 MiB
   * @example writer.write({ type: 'data-letter', id: call.toolCallId, data: { text } });
   */
  write(
    part: Extract<InferUIMessageChunk<Message>, { type: `${'data' | 'source'}-${string}` }>,
  ): void;
}

export interface TurnInfo<Context> {
  readonly chatId: string;
  /** The `context` that `access` returned for the request that started this turn. */
  readonly context: Context;
}

/**
 * The options for `defineChat`. By default, the chat's job has a `lease` of 10 s, 5 attempts, and a `backoff` from 1 to 10 s.
 *
 * @experimental
 */
export interface ChatOptions<
  Context = unknown,
  Body = unknown,
  Message extends UIMessage = UIMessage,
>
  extends ChatStore<Context, Body, Message>, Pick<JobDefinition, JobSetting> {
  /** Produces the answer: call `streamText` with `ai.model(…)` and `ai.tools(…)`, and return its result. Like a handler, it runs again in each attempt. */
  readonly answer: (
    turn: TurnInfo<Context> & {
      readonly messages: ModelMessage[];
      readonly ai: Omit<Durable, 'stream'>;
      readonly writer: ChatWriter<Message>;
      readonly ctx: JobContext;
    },
  ) => Answer | PromiseLike<Answer>;
  /**
   * Returns options for the SDK's `toUIMessageStream`, such as `messageMetadata`, `sendReasoning` and `onError`. `sendSources` is
   * true by default. Metadata must be an object, in which the keys `turn` and `ended` are reserved.
   */
  readonly ui?: (turn: TurnInfo<Context>) => UiOptions<NoInfer<Message>>;
  /**
   * Returns a key of 1 to 200 characters that identifies the user for fair scheduling. Each user can have up to 10 answers in
   * progress at a time (docs/reference/keys.md#places-per-tenant).
   */
  readonly fairShare?: (turn: TurnInfo<Context>) => string;
  /** Validates each finished answer. If it throws, the last model call is repeated, and the text that the user saw from that call disappears. */
  readonly check?: (message: Message) => unknown;
  /** Your tools. Pass them here only if some define `toModelOutput`, so that it is also applied to results from earlier turns. */
  readonly tools?: ToolSet;
}

/** @experimental */
export interface Chat {
  /** The job that produces the answers. Add it to the `jobs` option of `leasehold()`. */
  readonly job: Job<string, TurnPayload, TurnPayload>;
  /**
   * Handles the GET, POST and DELETE requests from `openChat`. The error statuses are:
   * - 400 if the input isn't text, an allowed file or an approval, or doesn't match the `body` schema
   * - 403 if `access` denies the request
   * - 409 if the page is out of date
   * - 413 if a size limit is exceeded
   *
   * @param chatId 1 to 200 characters
   * @param env passed to `access`, `load` and `save`. Default: `process.env`
   * @throws any error from `access`, `load`, `save` or `jobs`
   * @example app.all('/chat/:id', (c) => chat.serve(jobs, c.req.param('id'), c.req.raw));
   */
  serve(jobs: ChatJobs, chatId: string, request: Request, env?: Env): Promise<Response>;
}

/**
 * Defines a chat whose answers survive page reloads and server crashes (docs/guides/ai-agents.md). In the browser, open it with
 * `openChat` from `leasehold/chat`.
 *
 * @experimental
 * @throws {LeaseholdError} `config_invalid` if `access`, `load`, `save` or `answer` is missing
 * @example
 * const chat = defineChat({
 *   type: 'chat', access, load, save,
 *   answer: ({ messages, ai }) => streamText({ model: ai.model(model), tools: ai.tools(tools), messages }),
 * });
 */
export function defineChat<
  Context = undefined,
  Body = object,
  Message extends UIMessage = UIMessage,
>(typed: ChatOptions<Context, Body, Message>): Chat {
  checkSdkVersion();
  // Drop the type parameters. They only exist to keep the app's callbacks consistent with each other.
  const options = typed as unknown as ChatOptions;
  const { access, load, save, answer, fairShare, attachmentHosts = [], ...rest } = options;
  const {
    body: _body,
    check: _check,
    tags: _tags,
    tools: _tools,
    ui,
    maxHistoryBytes = 1,
    ...settings
  } = rest;
  const need = (holds: boolean, what: string): void => {
    if (!holds)
      throw new LeaseholdError('config_invalid', `The chat "${options.type}" needs ${what}.`);
  };
  for (const [name, value] of Object.entries({ access, load, save, answer, ...(ui && { ui }) }))
    need(typeof value === 'function', `the function "${name}"`);
  need(maxHistoryBytes > 0, 'a positive number as "maxHistoryBytes"');
  need(
    attachmentHosts.every((host) => /^[a-z\d.-]+(:\d+)?$/.test(host)),
    'full lowercase host names in "attachmentHosts", such as files.example.com',
  );
  const job = defineJob({
    lease: '10 s',
    maxAttempts: 5,
    backoff: { initial: '1 s', max: '10 s' },
    ...settings,
    internal: true,
    schema: toTurnSchema(options),
    ...(fairShare && {
      fairShare: ({ chatId, context }: TurnPayload) => fairShare({ chatId, context }),
    }),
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

/** Saves the input, generates the answer and saves it. Returns undefined if the chat has already moved past this turn. */
async function runTurn(
  options: ChatOptions,
  { id, payload: { chatId, version, input, context } }: HandlerJob<TurnPayload>,
  ctx: JobContext,
): Promise<TurnResult | undefined> {
  const chat = { chatId, env: ctx.env };
  // Load the chat history outside a step, because it may be too large for a step result. If the history changes between attempts,
  // the step that calls the model detects the change.
  const stored = (await options.load(chat)) ?? NEW_CHAT;
  if (stored.version !== version && stored.version !== version + VERSION.withInput) {
    const { turn } = Object(stored.messages.at(-1)?.metadata) as { turn?: string };
    return turn === id ? toResult('other', stored.messages) : undefined;
  }
  if (!('approvals' in input) && !fits(stored.messages, input, true))
    throw new PermanentError('Only a user message can be replaced.', {
      code: 'invalid_payload',
    });
  const history = addInput(stored.messages, input);
  await ctx.step('save the input', async () => {
    await options.save({ ...chat, messages: history, version: version + VERSION.withInput });
    if (version === 0) await checkFence(options, { ...chat, messages: history, version });
  });

  const output = new AnswerWriter(ctx, id, options.ui?.({ chatId, context }) ?? {});
  try {
    const result = await options.answer({
      chatId,
      context,
      messages: await toPrompt(history, options.tools),
      ai: toDurable(output.agent),
      writer: { write: (part) => output.write(part) },
      ctx,
    });
    const chunks = await output.read(result);
    // The start chunk sets our `turn` key in the message's metadata. Apply it again at the end, in case one of the app's chunks
    // overwrote that key.
    const start = toStartChunk(id, getMessageId(id, input));
    const messages = await addAnswer(history, [start, ...chunks, start]);
    if (isFinalAnswer(chunks)) {
      await result.output.then(undefined, (error: Error) =>
        Promise.reject(new TransientError(error.message, { code: 'answer_rejected' })),
      );
      await options.check?.(messages.at(-1) as UIMessage);
    }
    await ctx.step('save the answer', async () => {
      await options.save({ ...chat, messages, version: version + VERSION.withAnswer });
    });
    const finish = chunks.findLast((chunk) => chunk.type === 'finish');
    return toResult(finish?.finishReason ?? 'interrupted', messages);
  } catch (error) {
    output.showError(error, ctx);
    throw error;
  }
}

function toResult(finishReason: FinishReason, messages: readonly UIMessage[]): TurnResult {
  const json = JSON.stringify(messages.at(-1)?.metadata);
  if (json.length > MAX_RESULT_METADATA_CHARS) return { finishReason };
  return { finishReason, metadata: JSON.parse(json) as unknown };
}

/**
 * Checks that the app's `save` ignores an outdated version of the chat. We test this for every new chat, because a faulty `save`
 * would otherwise go unnoticed until a stalled worker overwrote newer messages.
 */
async function checkFence(store: ChatStore, old: Parameters<ChatStore['save']>[0]): Promise<void> {
  await store.save(old);
  const { version } = (await store.load(old)) ?? NEW_CHAT;
  if (Number.isInteger(version) && version > old.version) return;
  throw new PermanentError(
    '"save" must write only if the new version is higher than the stored one, and "load" must return the stored version.',
    { code: 'config_invalid' },
  );
}

/** True if the answer has final output to validate. False if it was aborted, or ends in a tool call or approval request. */
function isFinalAnswer(chunks: readonly UIMessageChunk[]): boolean {
  const lastCall = chunks.slice(chunks.findLastIndex(({ type }) => type === 'start-step'));
  const callsTool = (chunk: UIMessageChunk): boolean =>
    chunk.type === 'tool-approval-request' ||
    (chunk.type === 'tool-input-available' && chunk.providerExecuted !== true);
  return lastCall.some(({ type }) => type === 'finish') && !lastCall.some(callsTool);
}
