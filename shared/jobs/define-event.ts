/**
 * Events: an app says what has happened, and need not know who cares.
 *
 * `defineEvent` names an event and its data. A job listens with `on: [event]`. `publish` adds one job per listener among the app's
 * `jobs`, in one statement (publish.ts). An event with `outbox` also goes to other services (shared/outbox/events.ts). One with
 * `key` is stored, and wakes and cancels jobs (migrations/routines/steps/keyed_events.sql). Any other
 * event has no row of its own: its jobs name it in their headers, and share a tag.
 */
import type { TxOption } from '../database/adapters.ts';
import type { StandardSchema } from '../lib/standard-schema.ts';
import type { Enqueued } from './enqueue.ts';

export interface EventOptions<Type extends string, Input, Output> {
  /** The permanent name of this kind of event, such as `'order.placed'`. 1 to 128 characters. */
  readonly type: Type;
  /** Validates the data. Use zod, valibot, arktype or any other Standard Schema library. Default: no data. */
  readonly schema?: StandardSchema<Input, Output>;
  /** Returns the key that `ctx.waitFor` and `cancelOn` match on, such as an order's id. The type and the key may have up to 92 characters in total. */
  readonly key?: (data: Output) => string;
  /**
   * Also sends the event to other services (docs/guides/outbox.md). Events about the same aggregate, such as order 42, go out
   * in order. `schemaVersion` tells receivers the version of the data. Default: the event stays in the app.
   */
  readonly outbox?: {
    readonly aggregateType: string;
    readonly aggregateId: (data: Output) => string;
    readonly schemaVersion?: number;
  };
}

/** The options for publishing an event. */
export interface PublishOptions {
  /** UUID version 7, at most a day old. If you publish again with the same id, nothing is added twice. Default: a new id. */
  readonly id?: string;
  /** Up to 19 tags for each listener's job. Deleting jobs by one of these tags also deletes the event. */
  readonly tags?: readonly string[];
  /** Short strings that each job and the outbox store beside the data, such as `traceparent`. */
  readonly headers?: Readonly<Record<string, string>>;
  /** For the outbox: the version of the aggregate after this event. It is rejected unless it is the next in sequence. Default: the next version. */
  readonly version?: number;
  /** For the outbox: when it happened. Default: now. */
  readonly occurredAt?: Date;
}

/** One kind of event: what its data looks like. */
// oxlint-disable-next-line typescript/no-explicit-any -- a list may hold events with any data
export interface EventDefinition<Type extends string = string, Input = any, Output = any> {
  readonly type: Type;
  /** Pairs this event with its data, without publishing it yet. Pass the result in a list to `publish` or `transaction`. */
  event(...args: DataArgs<Input>): EventRequest;
  /** @hidden Only a type. */
  readonly '~data'?: { readonly input: Input; readonly output: Output };
  /** @hidden */
  readonly '~options': EventOptions<Type, Input, Output>;
}

export type EventInput<Event extends EventDefinition> = NonNullable<Event['~data']>['input'];
export type EventOutput<Event extends EventDefinition> = NonNullable<Event['~data']>['output'];

type DataArgs<Input, Options = PublishOptions> = [Input] extends [undefined]
  ? [data?: Input, options?: Options]
  : [data: Input, options?: Options];

/** An event with its data, ready to be published. */
export interface EventRequest {
  /** @hidden */
  readonly '~event': {
    // oxlint-disable-next-line typescript/no-explicit-any -- the data is checked at run time
    readonly definition: EventOptions<string, any, any>;
    readonly data: unknown;
    readonly options: PublishOptions;
  };
}

/** Publishes an event or a list of events, and atomically adds a job for each listener. */
export type Publish = <Event extends EventDefinition | readonly EventRequest[]>(
  event: Event,
  ...args: [Event] extends [EventDefinition]
    ? DataArgs<EventInput<Event>, PublishOptions & TxOption>
    : [options?: TxOption]
) => Promise<Event extends readonly unknown[] ? Published[] : Published>;

/** `Publish` as a step of the running job. */
export type PublishAsStep = <Event extends EventDefinition | readonly EventRequest[]>(
  name: string,
  event: Event,
  ...args: [Event] extends [EventDefinition] ? DataArgs<EventInput<Event>> : []
) => Promise<Event extends readonly unknown[] ? Published[] : Published>;

/** The result of publishing an event. */
export interface Published {
  readonly id: string;
  /** One per listener, in the order of `jobs` in `leasehold()`. */
  readonly jobs: readonly (Enqueued & { readonly type: string })[];
  /** Only for an event with `outbox`. */
  readonly outbox?: { readonly outcome: 'appended' | 'exists'; readonly version: number };
}

/**
 * Defines one kind of event. Jobs name it in `on`, and `publish` adds a job for each of them.
 *
 * @example
 * export const userSignedUp = defineEvent({ type: 'user.signed_up', schema: z.object({ email: z.email() }) });
 * export const sendWelcome = defineJob({ type: 'email.welcome', on: [userSignedUp], run: ({ payload }) => sendMail(payload.email) });
 * await jobs.publish(userSignedUp, { email: 'ada@example.com' });
 */
export function defineEvent<const Type extends string, Input = undefined, Output = Input>(
  definition: EventOptions<Type, Input, Output>,
): EventDefinition<Type, Input, Output> {
  return {
    type: definition.type,
    event: (...[data, options = {}]) => ({ '~event': { definition, data, options } }),
    '~options': definition,
  };
}
