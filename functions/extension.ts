import type { Middleware } from '../shared/jobs/context.ts';
import type { Config } from '../shared/lib/config.ts';
import type { LeaseholdError } from '../shared/lib/errors.ts';
import type { Clock, Outbound, Timer } from '../shared/lib/ports.ts';
import { configError, findOnlyVariable } from '../shared/lib/settings.ts';
import type { Variables } from '../shared/lib/settings.ts';
import type { Publisher } from '../shared/outbox/publish.ts';
import type { relayPass } from '../shared/outbox/relay.ts';
import type { Route } from './http/route.ts';

/**
 * An optional part of Leasehold, such as the server for agents. It has an entry point of its own, so that apps which do not
 * use it do not carry its code.
 *
 * @example leasehold({ jobs, use: [mcp] });
 */
export interface Extension extends Middleware {
  /** @internal Served beside the API. */
  readonly routes?: readonly Route[];
  /** @internal Each extension with a publisher brings the relay, so that apps without events don't load it. */
  readonly relayPass?: typeof relayPass;
  /** @internal By the variable that names the target. Each reads its own settings, and may throw `config_invalid`. */
  readonly publishers?: Partial<
    Record<TargetVariable, (variables: Variables, ports: PublisherPorts) => Publisher>
  >;
  /** @internal Starts invocations, now or at a time. */
  readonly messageQueue?: MessageQueue;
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
  /**
   * When to deliver it, in local milliseconds. Of those for the same second, only one is delivered. It may come 2 s early, or
   * after the queue's longest delay, which is at least 5 days.
   */
  readonly at?: number;
  /** Without `at`: of this deployment's messages with this key, only one per day is delivered. */
  readonly key?: string;
}

/** The error for a variable that only works with an extension, which is exported as `name` from `leasehold/<subPath>`. */
export function missingExtension(variable: string, name: string, subPath: string): LeaseholdError {
  const message = `needs this option of leasehold(): use: [${name}], with ${name} from 'leasehold/${subPath}'`;
  return configError([{ path: variable, message }]);
}

export interface PublisherPorts {
  readonly config: Config;
  readonly clock: Clock;
  readonly timer: Timer;
  readonly outbound: Pick<Outbound, 'fetch'>;
}

/** The variables that name a target for events, with the name and the sub-path of its extension. This is all that the core knows. */
const TARGETS = {
  LEASEHOLD_OUTBOX_TARGET_URL: ['relay', 'relay'],
  LEASEHOLD_OUTBOX_NATS_URL: ['nats', 'nats'],
  LEASEHOLD_OUTBOX_EVENTBRIDGE_BUS: ['eventBridge', 'aws-eventbridge'],
  LEASEHOLD_OUTBOX_SNS_TOPIC_ARN: ['sns', 'aws-sns'],
  LEASEHOLD_OUTBOX_CDC: ['relay', 'relay'],
} as const;

type TargetVariable = keyof typeof TARGETS;

/**
 * Creates the publisher that the variables name. Returns undefined when they name none: events then wait in the outbox.
 *
 * @throws {LeaseholdError} `config_invalid` if the target's extension is missing, or its settings are invalid
 */
export function choosePublisher(
  variables: Variables,
  { use, ...ports }: PublisherPorts & { readonly use: readonly Extension[] },
): Publisher | undefined {
  const target = findOnlyVariable(variables, TARGETS);
  if (target === undefined) return undefined;
  for (const { publishers } of use) {
    const publisher = publishers?.[target]?.(variables, ports);
    if (publisher !== undefined) return publisher;
  }
  const [name, subPath] = TARGETS[target];
  throw missingExtension(target, name, subPath);
}
