/** How the result of a step is stored. */
import type { StepValue } from '../leases/store.ts';
import { decode, encode, explainUnstorable } from '../lib/values.ts';
import { misuse } from './errors.ts';

/** Converts the result of a step to the texts that are stored. Undefined becomes null. */
export function toStepValue(name: string, value: unknown): StepValue {
  try {
    const [result = null, types] = encode(value, 'result');
    return types === undefined ? { result } : { result, result_types: JSON.stringify(types) };
  } catch (error) {
    throw misuse('invalid_step', name, `The result is not JSON${explainUnstorable(error)}.`);
  }
}

/** Reads a stored result. The first attempt gets it this way too, so that all attempts see the same value. */
export function parseResult({ result, result_types: types }: StepValue): unknown {
  return result === null ? undefined : decode(JSON.parse(result), types && JSON.parse(types));
}
