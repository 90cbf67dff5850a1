import type { Env, Middleware } from '../../shared/handlers/context.ts';
import type { Switches } from '../../shared/lib/config.ts';
import type { Clock, Outbound, Timer } from '../../shared/lib/ports.ts';
import type { Publisher } from '../../shared/outbox/publish.ts';
import type { relayPass } from '../../shared/outbox/relay.ts';
import type { Route } from '../http/route.ts';

/**
 * An optional part of Leasehold, such as the MCP server. Each has its own entry point, so that apps bundle only the parts they use.
 *
 * @example leasehold({ jobs, use: [mcp] });
 */
export interface Extension extends Middleware {
  /** @internal Served beside the API. */
  readonly routes?: readonly Route[];
  /** @internal Each extension with a publisher brings the relay, so that apps without events don't load it. */
  readonly relayPass?: typeof relayPass;
  /** @internal Only a target for events has it. It may throw `config_invalid`. Undefined: events wait in the outbox. */
  readonly createPublisher?: (env: Env, ports: PublisherPorts) => Publisher | undefined;
  /** @internal Starts invocations, now or at a time. */
  readonly messageQueue?: MessageQueue;
  /** @internal */
  readonly switches?: Switches;
}

/** A queue of the host, which delivers each message at least once, as a request to the app. */
export interface MessageQueue {
  /** @throws {Error} if a message may not have been sent */
  send(messages: readonly QueueMessage[]): Promise<void>;
  /** Serves a delivery. If `run` rejects, the message comes again. */
  receive(request: Request, run: (payload: unknown) => Promise<void>): Promise<Response>;
}

export interface QueueMessage {
  readonly payload: unknown;
  /** The name of the app that it is for. Messages for different apps are never repeats of each other. */
  readonly app?: string | undefined;
  /**
   * When to deliver it, in local milliseconds. Of those for the same second, only one is delivered. It may come 2 s early, or
   * after the queue's longest delay, which is at least 5 days.
   */
  readonly at?: number;
  /** Without `at`: of this deployment's messages with this key, only one per day is delivered. */
  readonly key?: string;
}

export interface PublisherPorts {
  readonly clock: Clock;
  readonly timer: Timer;
  readonly outbound: Pick<Outbound, 'fetch'>;
}

/**
 * The options of a part, or a function that builds them from the environment variables. Leasehold calls the function on first use, so
 * a build needs no variables. If it returns undefined, the part is off in this deployment.
 */
export type PartOptions<Options> = Options | ((env: Env) => Options | undefined);

/** Returns the function that gives a part its settings. It checks an object at once, so that a mistake shows at the import. */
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
