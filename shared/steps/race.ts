/** Implements `ctx.race`, which stores its winner and withdraws the other branches' calls. */
import { misuse } from './errors.ts';
import { parseResult } from './result.ts';
import { checkNotWithdrawn, failJob, once, open } from './scope.ts';
import type { Scope } from './scope.ts';

/**
 * Runs a race's branches and checkpoints which one finished first.
 * A replay also runs the losing branches, because the handler may use results from steps that they completed before losing. Those
 * steps return their saved results, but no new steps start in a losing branch.
 */
export async function runRace(
  scope: Scope,
  name: string,
  branches: Readonly<Record<string, () => unknown>>,
): Promise<unknown> {
  const { journal, replay, scheduler, prefix } = scope;
  const step = { name, kind: 'race' } as const;
  let stored: string | undefined;
  try {
    const before = open(scope, name, 'race');
    stored = before && (parseResult(before) as string | undefined);
    checkBranches(name, branches, stored);
  } catch (thrown) {
    return await failJob(scope, step, thrown);
  }
  const runs = Object.entries(branches).map(([key, run]) => {
    const { branch, result } = scheduler.runBranch(
      prefix,
      run,
      stored !== undefined && key !== stored,
      name,
    );
    const ended = result.then(
      () => ({ winner: key, has_thrown: false }),
      () => ({ winner: key, has_thrown: true }),
    );
    return { key, branch, result, ended };
  });
  const all = runs.map(({ branch }) => branch);
  if (stored === undefined) scheduler.openRaces.set(name, all);
  const candidates = runs.filter(({ key }) => key === (stored ?? key));
  const { winner, has_thrown } = await Promise.race(candidates.map(({ ended }) => ended));
  const others = runs.filter(({ key }) => key !== winner).map(({ branch }) => branch);
  const stopped = scheduler.withdraw(others);
  // Steps in the losing branches may still have requests in flight, so sleep before checking whether they took effect. The sleep
  // may suspend the job before the winner is stored. That is safe, because the replay will pick the same winner.
  const settle = { name: `${name}/settled`, kind: 'sleep' } as const;
  const pauses = stopped.flatMap(({ task }) => task.getSettleMs?.() ?? []);
  const settleMs = pauses.length && Math.max(...(await scheduler.hold(Promise.all(pauses))));
  if (settleMs > 0 || journal.loaded.has(settle.name))
    await once(scope, { ...settle, read: () => undefined }, () => ({
      wait: { ...settle, timeout_ms: settleMs },
      isContinuation: true,
    }));
  const work = async (): Promise<void> => {
    const calls = await scheduler.listCalls(others);
    for (const { task } of new Set([...stopped, ...calls])) await task.checkLoser?.();
    const losers = calls.map((call) => ({ name: call.name, kind: call.kind }));
    const lost = others.flatMap(({ names }) => [...names]);
    await journal.write({ routine: 'end_race', name, winner, has_thrown, losers, lost });
    scheduler.openRaces.delete(name);
  };
  await scheduler.call(prefix, step, () => {
    const before = journal.loaded.get(name);
    checkNotWithdrawn(before);
    replay.reach(prefix, name);
    // Run `work` to store the race's outcome, unless an earlier attempt did so, in which case the race's row in `steps` has a
    // `position`. If the winning branch threw, a manual retry may have cleared the `position`. We then store the same winner
    // again.
    return { read: parseResult, isInternal: true, ...(!before?.position && { work }) };
  });
  return { winner, value: await runs.find(({ key }) => key === winner)?.result };
}

function checkBranches(name: string, branches: object, stored: string | undefined): void {
  const all = Array.isArray(branches) ? [] : Object.values(Object(branches) as object);
  if (all.length === 0 || all.some((run) => typeof run !== 'function')) {
    const rule =
      "ctx.race needs an object of functions, such as { late: () => ctx.sleep('limit', '1 min') }.";
    throw misuse('invalid_step', name, rule);
  }
  if (stored !== undefined && !Object.hasOwn(branches, stored))
    throw misuse(
      'step_changed',
      name,
      `The branch "${stored}" won this race, but is no longer in the code. Restore the branch.`,
    );
}
