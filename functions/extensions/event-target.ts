/** Code shared by the event targets `relay`, `nats`, `sns` and `eventBridge`. */
import { textSetting } from '../../shared/lib/settings.ts';
import type { Publisher } from '../../shared/outbox/publish.ts';
import { relayPass } from '../../shared/outbox/relay.ts';
import { readOptions } from '../app/extension.ts';
import type { Extension, PartOptions, PublisherPorts } from '../app/extension.ts';

export interface TargetOptions {
  /** The `source` of each CloudEvent: a URI of at most 200 characters, such as `/orders`. Default: `/leasehold`. */
  readonly source?: string | undefined;
}

export const SOURCE = textSetting(
  (text) => /^[\x21-\x7e]{1,200}$/.test(text) && URL.canParse(text, 'https://any.example'),
  'must be an absolute or relative URI of at most 200 characters, such as "/orders"',
).default('/leasehold');

/**
 * Creates the extension for an event target.
 *
 * @param parse validates the options, and throws `config_invalid` if they are invalid
 * @param create creates the publisher. Called once per process, on first use.
 */
export function defineTarget<Options extends object, Settings>(
  options: PartOptions<Options>,
  parse: (options: Options) => Settings,
  create: (settings: Settings, ports: PublisherPorts) => Publisher,
): Extension {
  const getSettings = readOptions(options, parse);
  return {
    relayPass,
    createPublisher: (env, ports) => {
      const settings = getSettings(env);
      return settings === undefined ? undefined : create(settings, ports);
    },
  };
}
