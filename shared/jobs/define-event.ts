/**
 * Events let an app announce that something happened without knowing who is listening.
 *
 * `defineEvent` declares an event's name and data, and a job subscribes with `on: [event]`.
 * `publish` adds a job for each listener in the app's `jobs`, in a single statement
 * (shared/transaction/publish.ts). Listeners in other deployments get a delivery
 * (migrations/routines/jobs/deliveries.sql). An event with `outbox` is also sent to other services
 * (shared/outbox/events.ts). An event with `key` is stored, and can wake or cancel jobs
 * (migrations/routines/steps/keyed_events.sql). An event with neither option isn't stored itself.
 * The jobs that it adds record the event in their `origin`, and all get the same tag.
 */
import type { TxOption } from '../database/adapters.ts';
import type { StandardSchema } from '../lib/standard-schema.ts';
import type { ChangeOptions } from './change-options.ts';
import type { Tags } from './defined-options.ts';
import type { Enqueued } from './enqueue.ts';

export interface EventOptions<Type extends string, Input, Output> {
  /** The permanent name of this kind of event, such as `'order.placed'`. 1 to 128 characters. */
  readonly type: Type;
  /** Validates the data. Use zod, valibot, arktype or any other Standard Schema library. Default: no data. */
  readonly schema?: StandardSchema<Input, Output>;
  /** Returns the key that `ctx.waitFor` and `cancelOn` match on, such as an order's id. */
  readonly key?: (data: Output) => string;
  /**
   * Tags for the event and for each listener's job: a list, or a function of the data that returns
   * one. The tags of a call are added to them. Deleting jobs by such a tag also erases the event.
   */
  readonly tags?: Tags<Output>;
  /**
   * Also sends the event to other services (docs/guides/outbox.md). Events for the same aggregate, such as order 42, are sent in
   * order. `schemaVersion` tells receivers which format the data has. By default, the event stays inside the app.
   */
  readonly outbox?: {
    readonly aggregateType: string;
    readonly aggregateId: (data: Output) => string;
    readonly schemaVersion?: number;
  };
}

/** The options for publishing an event. */
export interface PublishOptions {
  /**
   * The event's id, a version 7 UUID that is at most a day old. Publishing again with the same id creates no duplicates. Default:
   * a new id.
   */
  readonly id?: string;
  /**
   * Tags for the event and for each listener's job. They are added to the `tags` of the event's and
   * the listener's definitions, up to 19 in all. Deleting jobs by such a tag also erases the event.
   */
  readonly tags?: readonly string[];
  /** Short metadata strings, such as `traceparent`. They are stored with each listener's job and in the outbox. */
  readonly headers?: Readonly<Record<string, string>>;
  /**
   * For outbox events, the aggregate's version after this event. The event is rejected unless this is the next version in
   * sequence. Default: the next version.
   */
  readonly version?: number;
  /** For outbox events, the time when the event happened. Default: now. */
  readonly occurredAt?: Date;
}

/** An event type and the shape of its data, as returned by `defineEvent`. */
// oxlint-disable-next-line typescript/no-explicit-any -- a list may hold events with any data
export interface EventDefinition<Type extends string = string, Input = any, Output = any> {
  readonly type: Type;
  /** Pairs this event with its data, without publishing it yet. Pass the result in a list to `publish` or `transaction`. */
  event(...args: DataArgs<Input>): EventRequest;
  /** @hidden Carries the data's types. Never set at runtime. */
  readonly '~data'?: { readonly input: Input; readonly output: Output };
  /** @hidden */
  readonly '~options': EventOptions<Type, Input, Output>;
}

/**
 * The data that you pass when you publish this event, before its schema applies any defaults or transforms.
 *
 * @example type NewOrder = EventInput<typeof orderPlaced>;
 */
export type EventInput<Event extends EventDefinition> = NonNullable<Event['~data']>['input'];

/** The data that jobs receive from this event, after its schema has applied any defaults and transforms. */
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

/** Like `Publish`, but runs as a named step of the current job. */
export type PublishAsStep = <Event extends EventDefinition | readonly EventRequest[]>(
  name: string,
  event: Event,
  ...args: [Event] extends [EventDefinition]
    ? DataArgs<EventInput<Event>, PublishOptions & ChangeOptions>
    : [options?: ChangeOptions]
) => Promise<Event extends readonly unknown[] ? Published[] : Published>;

/** The result of publishing an event. */
export interface Published {
  readonly id: string;
  /** The job of each listener in `leasehold({ jobs })`, in that order. Other listeners are left out. */
  readonly jobs: readonly (Enqueued & { readonly type: string })[];
  /** The result of writing the event to the outbox. Only set if the event's definition has `outbox`. */
  readonly outbox?: { readonly outcome: 'appended' | 'exists'; readonly version: number };
}

/**
 * Defines an event type. Jobs subscribe by listing the event in `on`, and `publish` adds a job for each subscriber.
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

/** The options in which a job names events. */
interface NamesEvents {
  readonly '~options': {
    readonly on?: readonly { readonly type: string }[];
    readonly cancelOn?: readonly { readonly event: { readonly type: string } }[] | undefined;
  };
}

/** Returns the events that an app knows: those that its jobs name in `on` or `cancelOn`, and `others`. */
export function listEvents(
  jobs: readonly NamesEvents[],
  others: readonly EventDefinition[] = [],
): EventDefinition[] {
  // The options may be malformed, because the registry validates them later.
  const named = jobs.flatMap(({ '~options': { on, cancelOn } }) =>
    [on, [cancelOn].flat().map((one) => one?.event)].flat(),
  );
  return [...named, ...others].filter(
    (event): event is EventDefinition => '~options' in Object(event),
  );
}
