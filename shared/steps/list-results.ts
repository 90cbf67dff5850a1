/**
 * The results of a list in `ctx.transaction`. The list commits together with its step, before we
 * see any result. So the results are stored a moment later, by the call that reads the step back.
 * They are missing if the response was lost, or the process died in that moment. The step is done
 * all the same, and a handler only fails if it reads a missing result.
 */
import { utf8Bytes } from '../lib/json.ts';
import { MAX_RESULT_BYTES } from '../lib/limits.ts';
import { encode, hasFields } from '../lib/values.ts';
import { misuse } from './errors.ts';

/** Returns the results to store, or undefined if they can't be stored. */
export function toStorableResults(results: readonly unknown[] | undefined): unknown {
  const plain = results?.map(withoutParsers);
  try {
    const [text = '', types = ''] = encode(plain);
    return utf8Bytes(text + JSON.stringify(types)) > MAX_RESULT_BYTES ? undefined : plain;
  } catch {
    return undefined;
  }
}

/** Neon adds its type parsers to a full result, which Drizzle passes on. */
function withoutParsers(result: unknown): unknown {
  if (!hasFields(result) || !('_parsers' in result)) return result;
  const { _parsers, _types, ...rest } = result;
  return rest;
}

/** Returns an array in the place of the missing results, which throws when an entry is read. */
export function toMissingResults(step: string, count: number): unknown[] {
  const get = (): never => {
    throw misuse(
      'result_not_stored',
      step,
      'The list has committed, but its results were not stored: their response was lost, or they are not JSON of up to 4 MiB. Read what the handler needs in a step of its own, deploy, and retry the job.',
    );
  };
  const results: unknown[] = [];
  for (let at = 0; at < count; at += 1) Object.defineProperty(results, at, { get });
  return results;
}
