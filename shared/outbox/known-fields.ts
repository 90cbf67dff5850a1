/** What an event's schema lets out of the app. `publish` and the HTTP API both follow it. */
import { checkPayload, readPayload } from '../jobs/payload.ts';
import type { NewPayload, PayloadRules } from '../jobs/payload.ts';
import type { JsonValue } from '../lib/json.ts';
import { toComparable } from '../lib/values.ts';

/**
 * Returns `sent` without the fields that the schema drops, because the relay would sign them although nothing has checked them.
 * We can't send the schema's output instead, since a receiver may run the same schema, with its transforms.
 *
 * @param sent the JSON of the checked payload, with or without its defaults
 */
export async function keepKnownFields(
  { schema }: PayloadRules,
  checked: NewPayload,
  sent: JsonValue,
): Promise<JsonValue> {
  const kept = intersect(sent, checked.value) as JsonValue;
  if (JSON.stringify(kept) === JSON.stringify(sent)) return sent;
  // The output also lacks a field that a transform has renamed. So the rest must still give the same output.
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
