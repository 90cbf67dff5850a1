import { keyText } from './text.ts';

/** The name of a step in a loop includes the loop and the round. */
const MAX_FULL_NAME_CHARS = 500;

/** The name of a step, as its job shows it. */
export const stepName = keyText(MAX_FULL_NAME_CHARS);
