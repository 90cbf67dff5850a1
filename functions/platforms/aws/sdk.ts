/** What the clients of AWS share: their options, and the meaning of their errors. */
import { valueAt } from '../../../shared/lib/json.ts';
import type { PublishOutcome } from '../../../shared/outbox/publish.ts';

/** Options of all AWS clients. Their calls are small and safe to repeat. */
export const CLIENT_OPTIONS = {
  maxAttempts: 3,
  requestHandler: { connectionTimeout: 1000, requestTimeout: 3000, throwOnRequestTimeout: true },
} as const;

/** Error names of AWS that mean an invalid message. A retry would fail too. */
const REJECTIONS = new Set([
  'InvalidArgument',
  'InvalidParameter',
  'InvalidParameterException',
  'InvalidParameterValue',
  'InvalidParameterValueException',
  'MalformedDetail',
  'ValidationException',
]);
/** Error names that mean a wrong setting. Every event fails in the same way until an operator corrects it. */
const AWAY = new Set([
  'AccessDenied',
  'AccessDeniedException',
  'AuthorizationError',
  'AuthorizationErrorException',
  'CredentialsProviderError',
  'ExpiredToken',
  'ExpiredTokenException',
  'InvalidClientTokenId',
  'KMSAccessDeniedException',
  'NotFound',
  'NotFoundException',
  'ResourceNotFoundException',
  'UnrecognizedClientException',
]);

/**
 * Decides the outcome of an event from the error that an AWS service returned. It uses only the error's name, because error
 * texts contain account numbers and names of resources.
 *
 * @param service prefix of the code, such as `sns`
 * @param remedy what to check when a setting is wrong
 */
export function awsFailure(service: string, thrown: unknown, remedy: string): PublishOutcome {
  const name = thrown instanceof Error ? thrown.name : '';
  const responded = typeof valueAt(thrown, ['$metadata', 'httpStatusCode']) === 'number';
  return toAwsFailure(service, responded || AWAY.has(name) ? name : undefined, remedy);
}

/** @param name the service's error name; undefined when the service could not be reached */
export function toAwsFailure(
  service: string,
  name: string | undefined,
  remedy: string,
): PublishOutcome {
  if (name === undefined) {
    const message = 'The service could not be reached.';
    return { outcome: 'failed', error: { code: `${service}_unreachable`, message }, away: true };
  }
  const word = /^[A-Za-z][A-Za-z0-9]{0,63}$/.test(name) ? name : 'UnknownError';
  const code = `${service}_${snakeCase(word)}`;
  if (REJECTIONS.has(name)) {
    const message = `The service rejected the event: ${word}.`;
    return { outcome: 'rejected', error: { code, message } };
  }
  return AWAY.has(name)
    ? { outcome: 'failed', error: { code, message: `${word}: ${remedy}` }, away: true }
    : { outcome: 'failed', error: { code, message: `The service responded with ${word}.` } };
}

/** Turns `ThrottlingException` into `throttling_exception`, and `KMSAccessDenied` into `kms_access_denied`. */
function snakeCase(word: string): string {
  return word
    .replaceAll(/([a-z0-9])([A-Z])/g, '$1_$2')
    .replaceAll(/([A-Z])([A-Z][a-z])/g, '$1_$2')
    .toLowerCase();
}
