/**
 * Wraps a string so that it can't be printed by accident. It appears as `[redacted]` in logs, JSON and template strings. The only
 * way to get the value is `reveal()`, which is easy to search for.
 *
 * @example String(new Secret('hunter2')) // '[redacted]'
 */
export class Secret {
  readonly #text: string;

  constructor(text: string) {
    this.#text = text;
  }

  /** Returns the secret value. Call this at the point of use, and don't store the result. */
  reveal(): string {
    return this.#text;
  }

  toString(): string {
    return '[redacted]';
  }

  toJSON(): string {
    return '[redacted]';
  }
}
