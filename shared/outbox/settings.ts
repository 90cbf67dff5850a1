/**
 * The settings of each target for events. Only the target's extension reads them, so other apps don't load this file.
 * They don't stand in the extensions, because `leasehold doctor` checks them without the brokers' clients.
 *
 * Each function throws `config_invalid`, with the invalid settings by name.
 */
import type { Config } from '../lib/config.ts';
import { plainUrl } from '../lib/http.ts';
import {
  configError,
  parseSettings,
  secretSetting,
  signingKeysSetting,
  textSetting,
} from '../lib/settings.ts';
import type { Variables } from '../lib/settings.ts';

const MAX_TOKEN_CHARS = 1000;
const MAX_CREDENTIALS_CHARS = 10_000;

/** Each event goes to a URL, as a signed request. The operator sets that URL, so it may be a private address. */
export function parseHttpTarget(variables: Variables, { pushTargets }: Config) {
  const isTarget = (text: string): boolean =>
    (pushTargets.allowHttp ? /^https?:$/ : /^https:$/).test(plainUrl(text)?.protocol ?? '');
  const target = parseSettings(variables, {
    url: [
      'LEASEHOLD_OUTBOX_TARGET_URL',
      textSetting(
        isTarget,
        'must be an https:// URL without user and fragment (http:// only if LEASEHOLD_PUSH_ALLOW_HTTP is on)',
      ).transform((text) => new URL(text)),
    ],
    keys: ['LEASEHOLD_OUTBOX_SECRETS', signingKeysSetting()],
    format: [
      'LEASEHOLD_OUTBOX_FORMAT',
      textSetting(/^(?:structured|binary)$/, 'must be "structured" or "binary"')
        .transform((text) => text as 'structured' | 'binary')
        .default('structured'),
    ],
    source: sourceSetting(),
  });
  return target;
}

export type NatsTarget = ReturnType<typeof parseNatsTarget>;

/** NATS over a WebSocket, which every platform can open. Without a token or credentials, the server needs no sign-in. */
export function parseNatsTarget(variables: Variables, { pushTargets }: Config) {
  const isServer = (text: string): boolean => {
    const url = plainUrl(text);
    return url?.search === '' && (pushTargets.allowHttp ? /^wss?:$/ : /^wss:$/).test(url.protocol);
  };
  const target = parseSettings(variables, {
    url: [
      'LEASEHOLD_OUTBOX_NATS_URL',
      textSetting(
        isServer,
        'must be a wss:// URL without user, query and fragment (ws:// only if LEASEHOLD_PUSH_ALLOW_HTTP is on)',
      ).transform((text) => new URL(text)),
    ],
    prefix: [
      'LEASEHOLD_OUTBOX_NATS_PREFIX',
      textSetting(
        /^(?=.{1,100}$)[\w-]+(?:\.[\w-]+)*$/,
        'must be 1 to 100 letters, digits, "-" and "_", with single dots between them, such as "shop.events"',
      ).default('events'),
    ],
    token: [
      'LEASEHOLD_OUTBOX_NATS_TOKEN',
      secretSetting(
        (text) => text.length <= MAX_TOKEN_CHARS,
        `must be at most ${MAX_TOKEN_CHARS} characters`,
      ).optional(),
    ],
    credentials: [
      'LEASEHOLD_OUTBOX_NATS_CREDS',
      secretSetting(
        (text) => text.length <= MAX_CREDENTIALS_CHARS && text.includes('BEGIN NATS USER JWT'),
        'must be the text of a .creds file',
      ).optional(),
    ],
    source: sourceSetting(),
  });
  if (target.token !== undefined && target.credentials !== undefined) {
    const message = 'cannot be set together with LEASEHOLD_OUTBOX_NATS_TOKEN';
    throw configError([{ path: 'LEASEHOLD_OUTBOX_NATS_CREDS', message }]);
  }
  return target;
}

export function parseEventBridgeTarget(variables: Variables) {
  return parseSettings(variables, {
    bus: [
      'LEASEHOLD_OUTBOX_EVENTBRIDGE_BUS',
      textSetting(/^[\w./:-]{1,1600}$/, 'must be the name or the ARN of an event bus'),
    ],
    source: sourceSetting(),
  });
}

export function parseSnsTarget(variables: Variables) {
  return parseSettings(variables, {
    topicArn: [
      'LEASEHOLD_OUTBOX_SNS_TOPIC_ARN',
      textSetting(
        /^arn:[\w-]+:sns:[\w-]+:\d{12}:[\w-]{1,256}(?:\.fifo)?$/,
        'must be the ARN of an SNS topic',
      ),
    ],
    source: sourceSetting(),
  });
}

/** Another program reads the events from the database's log (change data capture). */
export function parseCdcTarget(variables: Variables) {
  return parseSettings(variables, {
    cdc: ['LEASEHOLD_OUTBOX_CDC', textSetting(/^on$/, 'must be "on" or not set')],
  });
}

/** The `source` of the CloudEvents. */
function sourceSetting() {
  const schema = textSetting(
    (text) => /^[\x21-\x7e]{1,200}$/.test(text) && URL.canParse(text, 'https://any.example'),
    'must be an absolute or relative URI of at most 200 characters, such as "/orders"',
  );
  return ['LEASEHOLD_OUTBOX_SOURCE', schema.default('/leasehold')] as const;
}
