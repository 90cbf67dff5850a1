/** The result of one check. */
export interface Finding {
  /** Name of the check, such as `service.reachable`. These names are public, because scripts depend on them. */
  readonly check: string;
  /** `skipped`: the check did not run, and `found` says why. */
  readonly status: 'ok' | 'warn' | 'fail' | 'skipped';
  readonly found: string;
  /** What to do; undefined if there is nothing to do. */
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
