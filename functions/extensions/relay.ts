import { plainUrl } from '../../shared/lib/http.ts';
import {
  booleanSetting,
  settingError,
  parseArguments,
  signingKeyListSetting,
  textSetting,
} from '../../shared/lib/settings.ts';
import { createHttpPublisher } from '../../shared/outbox/publish.ts';
import type { HttpFormat } from '../../shared/outbox/publish.ts';
import { relayPass } from '../../shared/outbox/relay.ts';
import type { Extension, PartOptions } from '../app/extension.ts';
import { defineTarget, SOURCE } from './event-target.ts';
import type { TargetOptions } from './event-target.ts';

export interface RelayOptions extends TargetOptions {
  /** The URL that receives each event as a POST request. You choose it, so it may be a private address. */
  readonly url: string | undefined;
  /**
   * One or two `whsec_…` keys. With two, requests carry both signatures, so the receiver can rotate keys without downtime. Sign nothing
   * else with them, or whoever gets those requests could pass them on as events.
   */
  readonly secrets: readonly (string | undefined)[];
  /** With `binary`, the body is only the payload, and the rest is in headers, which are not signed. Default: `structured`. */
  readonly format?: HttpFormat | undefined;
  /** Allows a `url` with `http://`, such as one on your own machine. Default: `false`. */
  readonly allowHttp?: boolean | undefined;
}

/**
 * Publishes outbox events to a URL, as CloudEvents that are signed by Standard Webhooks. You don't need `relay` if you publish to a
 * broker, such as with `nats`.
 *
 * @throws {LeaseholdError} `config_invalid` for an invalid option: immediately, or on first use if `options` is a function
 * @example leasehold({ jobs, use: [relay((env) => ({ url: env.EVENTS_URL, secrets: [env.EVENTS_KEY] }))] });
 */
export function relay(options: PartOptions<RelayOptions>): Extension {
  return defineTarget(options, parseOptions, ({ secrets, ...target }, ports) =>
    createHttpPublisher({ ...ports, ...target, keys: secrets }),
  );
}

function parseOptions(options: RelayOptions) {
  const target = parseArguments('relay', options, {
    url: textSetting(
      (text) => /^https?:$/.test(plainUrl(text)?.protocol ?? ''),
      'must be an https:// URL without a user or fragment',
    ).transform((text) => new URL(text)),
    secrets: signingKeyListSetting(),
    format: textSetting(/^(?:structured|binary)$/, 'must be "structured" or "binary"')
      .transform((text) => text as HttpFormat)
      .default('structured'),
    source: SOURCE,
    allowHttp: booleanSetting().default(false),
  });
  if (target.url.protocol === 'http:' && !target.allowHttp) {
    throw settingError('relay.url', 'must be https://, or set allowHttp: true');
  }
  return target;
}

/**
 * Use this if another program reads your events from the database's log. It sends nothing, and only marks events as published, so that
 * old ones are deleted.
 *
 * @example leasehold({ jobs, use: [changeDataCapture] });
 */
export const changeDataCapture: Extension = {
  relayPass,
  createPublisher: () => ({ publish: () => Promise.resolve({ outcome: 'published' }) }),
};
