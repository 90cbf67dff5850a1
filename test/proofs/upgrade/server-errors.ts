const ERROR = /^(\S{5}) (ERROR|FATAL|PANIC): {2}(.*)$/;
/** The caller of a statement is gone, or its connection ended with a stopped Worker or migrator (FATAL). */
const CALLER_GONE = ['57014', '08006', '08003', '57P01'];
/** The same while it logs in. Type 88 is the protocol's Terminate message. */
const GONE_AT_LOGIN = 'expected SASL response, got message type 88';
/** The refused migration, and a statement that the driver then sends unprepared. The ledger has it if a caller sees that. */
const EXPECTED = /^(A long transaction holds|cached plan must not change result type)/;

/** Collects all errors from the log of the server, including those that a caller did not report. */
export class ServerErrors {
  /** By SQLSTATE and message. */
  readonly #seen = new Map<string, number>();
  readonly #faults = new Set<string>();

  note(line: string): void {
    const [, code, , message] = ERROR.exec(line) ?? [];
    if (code === undefined || message === undefined) return;
    const key = `${code} ${message}`;
    this.#seen.set(key, (this.#seen.get(key) ?? 0) + 1);
    const expected =
      EXPECTED.test(message) || CALLER_GONE.includes(code) || message === GONE_AT_LOGIN;
    if (!expected) this.#faults.add(key);
  }

  get all(): readonly string[] {
    return [...this.#seen].map(([what, times]) => `${times} × ${what}`);
  }

  /** Failed statements, also those that a driver has repeated with success. */
  get faults(): readonly string[] {
    return [...this.#faults];
  }
}
