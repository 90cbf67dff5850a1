/** `leasehold/testing`: runs a job in a test, without a database. */
export { rehearse } from '../testing/rehearse.ts';
export type { Rehearsed, RehearseOptions } from '../testing/rehearse.ts';
export type { Ending } from '../testing/endings.ts';
export { runBatchOnce, runOnce } from '../testing/run-once.ts';
export type { ContextArgs, Ran, RanBatch } from '../testing/run-once.ts';
export { runOnCancelOnce, runOnDeadOnce } from '../testing/on-end.ts';
export { checkDeploy } from '../testing/check-deploy.ts';
export type { DeployProblem } from '../testing/deploy-problem.ts';
export { clearJobs } from '../testing/clear-jobs.ts';
export type { TestContext } from '../testing/context.ts';
export type { AddedJob } from '../testing/memory-jobs.ts';
export type { Replies } from '../testing/memory-steps.ts';
export type { EndState } from '../testing/memory-undos.ts';
export type { AppSettings } from '../testing/unknowns.ts';
