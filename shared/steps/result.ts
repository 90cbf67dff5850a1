/** Serializes and parses step results. */
import type { StepValue } from '../leases/store.ts';
import { decode, encode, explainUnstorable } from '../lib/values.ts';
import { misuse } from './errors.ts';

/** Serializes a step's result and its type annotations for storage. An undefined result is stored as null. */
export function toStepValue(name: string, value: unknown): StepValue {
  try {
    const [result = null, types] = encode(value, 'result');
    return types === undefined ? { result } : { result, result_types: JSON.stringify(types) };
  } catch (error) {
    throw misuse('invalid_step', name, `The result is not JSON${explainUnstorable(error)}.`);
  }
}

/** Parses a stored result. Even the attempt that ran the step gets the parsed copy, so that all attempts see the same value. */
export function parseResult({ result, result_types: types }: StepValue): unknown {
  return result === null ? undefined : decode(JSON.parse(result), types && JSON.parse(types));
}
