import type { Env, Middleware } from '../../shared/handlers/context.ts';
import type { Switches } from '../../shared/lib/config.ts';
import type { Clock, Logger, Outbound, Sql, Timer } from '../../shared/lib/ports.ts';
import type { Publisher } from '../../shared/outbox/publish.ts';
import type { relayPass } from '../../shared/outbox/relay.ts';
import type { Route } from '../http/route.ts';

/**
 * An optional part of Leasehold, such as the MCP server. Each has its own entry point, so that apps bundle only the parts they use.
 *
 * @example leasehold({ jobs, use: [mcp] });
 */
export interface Extension extends Middleware {
  /** @internal Extra routes to serve alongside the API. */
  readonly routes?: readonly Route[];
  /** @internal The outbox relay. Extensions that publish events supply it, so that apps without events never load it. */
  readonly relayPass?: typeof relayPass;
  /**
   * @internal Creates the publisher, if this extension is an event target. May throw `config_invalid`. If it returns undefined,
   * events stay in the outbox.
   */
  readonly createPublisher?: (env: Env, ports: PublisherPorts) => Publisher | undefined;
  /** @internal A message queue that starts function invocations, either immediately or at a given time. */
  readonly messageQueue?: MessageQueue;
  /** @internal */
  readonly switches?: Switches;
}

/** A message queue provided by the host. It delivers each message at least once, as an HTTP request to the app. */
export interface MessageQueue {
  /** @throws {Error} unless every message is known to have been sent */
  send(messages: readonly QueueMessage[]): Promise<void>;
  /** Handles a delivery request from the queue. If `run` rejects, the message is redelivered. */
  receive(request: Request, run: (payload: unknown) => Promise<void>): Promise<Response>;
}

export interface QueueMessage {
  readonly payload: unknown;
  /** The name of the target app. Messages for different apps are never deduplicated against each other. */
  readonly app?: string | undefined;
  /**
   * When to deliver the message, in milliseconds on the local clock. Messages for the same second are deduplicated. A message may
   * arrive 2 s early. The time is at most 6 days away.
   */
  readonly at?: number;
  /** A deduplication key, used only if `at` isn't set. Within a deployment, only one message per key is delivered each day. */
  readonly key?: string;
}

export interface PublisherPorts {
  readonly sql: Sql;
  readonly clock: Clock;
  readonly timer: Timer;
  readonly log: Logger;
  readonly outbound: Pick<Outbound, 'fetch'>;
}

/**
 * An extension's options, or a function that builds them from environment variables. Leasehold calls the function on first use,
 * so the variables aren't needed at build time. If the function returns undefined, the extension is disabled in this deployment.
 */
export type PartOptions<Options> = Options | ((env: Env) => Options | undefined);

/**
 * Returns a function that resolves an extension's settings. If `options` is an object, it is validated immediately, so that
 * mistakes surface at import time.
 */
export function readOptions<Options extends object, Settings>(
  options: PartOptions<Options>,
  parse: (options: Options) => Settings,
): (env: Env) => Settings | undefined {
  if (typeof options !== 'function') {
    const settings = parse(options);
    return () => settings;
  }
  return (env) => {
    const given = options(env);
    return given === undefined ? undefined : parse(given);
  };
}
