/** Strips unknown fields from an event before it leaves the app. Used by both `publish` and the HTTP API. */
import { checkPayload, readPayload } from '../jobs/payload.ts';
import type { NewPayload, PayloadRules } from '../jobs/payload.ts';
import type { JsonValue } from '../lib/json.ts';
import { toComparable } from '../lib/values.ts';

/**
 * Returns `sent` without the fields that the schema doesn't know, so that the outbox never signs and delivers unvalidated data.
 * We can't just send the schema's output, although it has no unknown fields. The output has already been transformed, and a
 * receiver with the same schema would transform it a second time.
 *
 * @param sent the validated payload as JSON, with or without its defaults
 */
export async function keepKnownFields(
  { schema }: PayloadRules,
  checked: NewPayload,
  sent: JsonValue,
): Promise<JsonValue> {
  const kept = intersect(sent, checked.value) as JsonValue;
  if (JSON.stringify(kept) === JSON.stringify(sent)) return sent;
  // A field that is missing from the schema's output isn't necessarily unknown, because a transform may have renamed it. So parse
  // the payload again without those fields, and strip them only if the output is the same.
  const rest = intersect(readPayload(structuredClone({ ...checked, value: null })), checked.value);
  const again = await checkPayload(schema, rest).catch(() => undefined);
  return again?.ok && toComparable(again.value) === toComparable(checked.value) ? kept : sent;
}

function intersect(input: unknown, output: unknown): unknown {
  if (Array.isArray(input) && Array.isArray(output))
    return input.map((item, at) => intersect(item, output[at]));
  if (!isPlainObject(input) || !isPlainObject(output)) return input;
  const keys = Object.keys(input).filter((key) => Object.hasOwn(output, key));
  return Object.fromEntries(keys.map((key) => [key, intersect(input[key], output[key])]));
}

function isPlainObject(value: unknown): value is Record<string, unknown> {
  return Object.prototype.toString.call(value) === '[object Object]';
}
