/** The result that a person enters for a job or a step. */
import type { JsonValue } from '../../../../shared/lib/json.ts';
import type { ActionField } from '../dashboard-state.ts';
import { Problem } from '../problem.ts';
import { readJson } from './format.ts';

export const MAX_RESULT_CHARS = 60_000;
export const RESULT_HINT = 'Everyone who opens the job can read it.';

/** Returns a dialog's fields for a result. Pass their values to `readResultFields`. */
export function getResultFields(more: Partial<ActionField> = {}): ActionField[] {
  return [
    {
      name: 'result',
      label: 'Result',
      lines: 2,
      max: MAX_RESULT_CHARS,
      hint: RESULT_HINT,
      ...more,
    },
    {
      name: 'format',
      label: 'Store it as',
      choices: { text: 'Text', json: 'JSON' },
      initial: 'text',
    },
  ];
}

export function readResultFields(values: Readonly<Record<string, string>>): JsonValue | undefined {
  return readResult(values['result'] ?? '', values['format'] === 'json');
}

/**
 * Text stays text unless the person has chosen JSON, or "12.50" would be stored as 12.5. An empty
 * field gives undefined.
 *
 * @throws {Problem} if the JSON is invalid
 */
export function readResult(text: string, isJson: boolean): JsonValue | undefined {
  if (text.trim() === '') return undefined;
  if (!isJson) return text;
  const { value, problem } = readJson(text);
  if (problem) throw new Problem(problem, 'result');
  if (value === null) throw new Problem('In JSON, null means that there is no result.', 'result');
  return value;
}
