import * as z from 'zod';

import type { JsonObject, JsonValue } from '../../json/json-value.ts';

/** Parts of answers. Answers may gain fields, so clients must ignore fields that they do not know. */

/** A date and time in UTC. */
export const instantText = z.string().meta({ format: 'date-time' });

export const uuidText = z.string().meta({ format: 'uuid' });

/** A 64-bit number as text, because a JavaScript number would round it. */
export const bigIntText = z.string().meta({ pattern: '^[0-9]{1,19}$' });

export const count = z.int().min(0);

/** A count that stops at a limit. `capped` is true when there are more. */
export const cappedCount = z.object({ count, capped: z.boolean() });
export type CappedCount = z.infer<typeof cappedCount>;

/** Any JSON value, returned as it came. */
export const anyJson: z.ZodType<JsonValue> = z
  .custom<JsonValue>((value) => value !== undefined)
  .meta({ description: 'can be any JSON value' });

export const anyObject: z.ZodType<JsonObject> = z
  .custom<JsonObject>((value) => typeof value === 'object' && value !== null)
  .meta({ type: 'object' });

/** The cursor of the next page, or null on the last page. A page may be short although more pages follow. */
export const nextCursor = z.string().nullable();

/** Only answers that come through a front have these fields. */
export const coverage = z.object({
  databases_left_out: z.array(z.string()).describe('databases that did not answer').optional(),
  covers_database: z
    .string()
    .describe('the only one of several databases that was read')
    .optional(),
});
export type Coverage = z.infer<typeof coverage>;

/**
 * One of these words, or a word that a later version adds. The schema accepts every string, and the type names the words
 * that this version knows. Clients need a branch for unknown words.
 */
export function openEnum<const Word extends string>(words: readonly Word[]): z.ZodType<Word> {
  return z
    .custom<Word>((value) => typeof value === 'string')
    .meta({ type: 'string', 'x-extensible-enum': [...words] });
}
