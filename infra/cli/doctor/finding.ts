/** The result of one check. */
export interface Finding {
  /** The check's name, such as `service.reachable`. These names are public API, because scripts depend on them. */
  readonly check: string;
  /** If the status is `skipped`, the check didn't run, and `found` says why. */
  readonly status: 'ok' | 'warn' | 'fail' | 'skipped';
  readonly found: string;
  /** The suggested fix, or undefined if no action is needed. */
  readonly todo?: string;
}

export function ok(check: string, found: string): Finding {
  return { check, status: 'ok', found };
}

export function warn(check: string, found: string, todo: string): Finding {
  return { check, status: 'warn', found, todo };
}

export function fail(check: string, found: string, todo: string): Finding {
  return { check, status: 'fail', found, todo };
}

export function skipped(check: string, found: string, todo?: string): Finding {
  return { check, status: 'skipped', found, ...(todo === undefined ? {} : { todo }) };
}
