/** A job that the new code would stop. */
export interface DeployProblem {
  readonly id: string;
  readonly type: string;
  /**
   * The error that the job would get, such as `step_not_reached`, `branch_changed`, `unknown_type`,
   * `unsupported_schema_version` or `invalid_payload`. Two codes exist only here: `escalated` if
   * the job would wait for a person, as when a stored result no longer fits its schema, and
   * `replay_failed` if the handler threw before it reached its stored calls.
   */
  readonly code: string;
  readonly message: string;
  /** What to change before you deploy. */
  readonly remedy: string;
  /** How many unfinished jobs of this type have stored the same calls, including this one. */
  readonly count: number;
}
