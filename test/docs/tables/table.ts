/** Writes sections with a heading each. */
export function sections(list: readonly (readonly [title: string, text: string])[]): string {
  return list.map(([title, text]) => `### ${title}\n\n${text}`).join('\n\n');
}

/** Turns the start of a comment into a sentence of its own. */
export function sentence(text: string): string {
  const whole = text.charAt(0).toUpperCase() + text.slice(1);
  return /[.!?]$/.test(whole) ? whole : `${whole}.`;
}
