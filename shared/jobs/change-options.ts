/** The options that every named call of `ctx` has. `shared/steps/changes.ts` applies them. */

/**
 * Tells the jobs that are under way what a deploy has changed (docs/run/versioning.md). Without
 * these options, a job that makes a new call in front of a stored one waits for other code.
 */
export interface ChangeOptions {
  /**
   * The name that this call had in earlier code. A job that has stored the old name continues with
   * its result, error, undo and pivot. A step also keeps the old name's idempotency key, so no
   * other call may use that name.
   */
  readonly renamedFrom?: string | undefined;
  /**
   * Says that this call is new, and not a renamed one. So it also runs in jobs that have finished
   * later steps. On a loop or a race, it covers all calls inside. Default: false.
   */
  readonly inserted?: boolean | undefined;
}

/**
 * Separates the change options from the other arguments of a named call that adds jobs or events.
 *
 * @param args the job, event or list, followed by a payload unless it is a list, and by options
 */
export function splitChanges(args: readonly unknown[]): [ChangeOptions, unknown[]] {
  const at = Array.isArray(args[0]) ? 1 : 2;
  if (!args[at]) return [{}, [...args]];
  const { renamedFrom, inserted, ...others } = args[at] as ChangeOptions;
  return [{ renamedFrom, inserted }, args.with(at, others)];
}
