/**
 * The worker's part of a saga. The database keeps the books (`migrations/routines/undos/begin_undo.sql`), so a worker only stores
 * an undo before its step runs, and tells the undo's handler what that step has done.
 */
import type { JobRequest } from '../jobs/enqueue.ts';
import { Escalate, PermanentError } from '../jobs/errors.ts';
import { addThrough } from '../jobs/middleware.ts';
import type { Chain } from '../jobs/middleware.ts';
import { checkRequest } from '../jobs/new-job.ts';
import type { NewJob, Origin } from '../jobs/options.ts';
import { checkPayload, readPayload } from '../jobs/payload.ts';
import type { StepRecord } from '../leases/store.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { StandardSchema } from '../lib/standard-schema.ts';
import { misuse } from './errors.ts';
import type { StepContext, StepOptions, Undoes } from './types.ts';

type Options = StepOptions<unknown, unknown>;

/** What `find` gets from the context of the handler. `shared/handlers/context.ts` has the exact types of both. */
export type AppParts = Readonly<Partial<Record<'env' | 'fetch', unknown>>>;
export type Find = (
  job: { payload: unknown; undoes: Omit<Undoes, 'result'> },
  context: never,
) => unknown;

/** What a step reads of the definition of its undo. */
interface Definition {
  readonly find?: Find;
  readonly schema?: StandardSchema;
  readonly runBatch?: unknown;
}

/** The first step of an undo: see `leasehold.add_undo_job`. */
export const OUTCOME = '/outcome';
/** Its result if there is nothing to undo. Null would not do, because a step may return that. */
const NOT_HAPPENED = 'The step has not happened, so there is nothing to undo.';

/** Says what is wrong with the options `undo` and `pivot` of a step. */
export function findUndoProblem(options: Options): string | undefined {
  const { undo, pivot, check, provisional } = options;
  const definition: Definition | undefined = undo?.['~options'];
  if (undo !== undefined && undo?.['~args'] === undefined)
    return '"undo" must be a job with its payload, such as refund.job(). A function would be gone after a crash or a deploy.';
  if (definition?.runBatch) return 'An "undo" needs "run", and not "runBatch".';
  if (undo && pivot) return 'A "pivot" is never undone. Give either "undo" or "pivot".';
  if ((undo ?? pivot) && provisional)
    return 'A step with "undo" or "pivot" cannot be "provisional".';
  if (pivot && !check && !options['~commits'])
    return `A "pivot" needs a "check" that says whether it has happened: a function, or 'person'.`;
  if (check === 'find' && !definition?.find)
    return `check: 'find' needs an "undo" whose job has a "find".`;
  return undefined;
}

/** The result of `leasehold.begin_undo`. */
export interface BegunUndo {
  readonly key: string;
  /** The results of this step that rollbacks have undone, as JSON. */
  readonly undone?: readonly string[];
}

/** Whether a `check` or a `find` has found the effect. `exists()` says no with false, and a query with an empty list. */
export function isFound(value: unknown): boolean {
  return Array.isArray(value) ? value.length > 0 : (value ?? false) !== false;
}

/** Whether the `find` of this undo surely relies on the idempotency key of its step. It may also search by its payload or the job's id. */
export function findsByKey(undo: JobRequest | undefined): boolean {
  const { find, schema }: Definition = undo?.['~options'] ?? {};
  return schema === undefined && String(find).includes('idempotencyKey');
}

/** Whether a result names one effect, as a charge does. Others, such as 'reserved', are the same for a real repeat. */
export function hasId(result: unknown): boolean {
  return typeof result === 'string' ? /^[\w-]*\d[\w-]*$/.test(result) : 'id' in Object(result);
}

/** Checks the payload of an undo, and passes it through the app's middleware, as for any job that is added. */
export async function storeUndo(
  name: string,
  undo: JobRequest,
  hooks: Chain | undefined,
  store: (job: NewJob | undefined) => Promise<StepRecord>,
): Promise<StepRecord> {
  const job = await checkRequest(undo).catch((error: unknown) => {
    throw error instanceof LeaseholdError ? misuse('invalid_step', name, error.message) : error;
  });
  return await addThrough(hooks, [job], ([changed]) => store(changed));
}

/** Lets the `find` of an undo serve as the `check` of its step. */
export function toCheck(
  undo: JobRequest,
  jobId: string,
  handler: AppParts,
): (step: StepContext) => Promise<unknown> {
  const { find, schema }: Definition = undo['~options'] ?? {};
  return async (step) => {
    const checked = await checkPayload(schema, readPayload(await checkRequest(undo)));
    const undoes = {
      jobId,
      step: step.name,
      // A getter, so that the key counts as used only if `find` reads it.
      get idempotencyKey() {
        return step.idempotencyKey;
      },
    };
    return await find?.(
      { payload: checked.ok ? checked.value : undefined, undoes },
      toFindContext(handler, step),
    );
  };
}

/**
 * Returns the step that this job undoes, or undefined if that has not happened. The answer is checkpointed, because `find` may give
 * another one once the undo has done half of its work.
 */
export async function readUndoes(
  origin: Origin | null | undefined,
  { type, payload }: { readonly type: string; readonly payload: unknown },
  find: Find | undefined,
  handler: AppParts,
  runStep: (
    name: string,
    run: (step: StepContext) => unknown,
    options: Options,
  ) => Promise<unknown>,
): Promise<Undoes | undefined> {
  if (!origin?.undoes)
    throw new PermanentError(
      `"${type}" is an undo, so only a step can add it: { undo: job.job() }.`,
      { code: 'invalid_payload' },
    );
  const { job_id: jobId, step, idempotency_key: idempotencyKey } = origin.undoes;
  const undoes = { jobId, step, idempotencyKey };
  const check = (): never => {
    throw new Escalate(
      `Has the step "${step}" happened? Its idempotency key is ${idempotencyKey}. Record that, with its result, for the step "${OUTCOME}" of this job, and retry it. With a "find", "${type}" would look it up itself.`,
    );
  };
  const run = async (context: StepContext) => {
    const found = await find?.({ payload, undoes }, toFindContext(handler, context));
    return isFound(found) ? found : NOT_HAPPENED;
  };
  const result = await runStep(OUTCOME, run, find ? {} : { check });
  return result === NOT_HAPPENED ? undefined : { ...undoes, result };
}

/** It inherits from the step's context, because a copy would count as a read of its `signal`. */
function toFindContext({ env, fetch }: AppParts, step: StepContext): never {
  return Object.assign(Object.create(step) as StepContext, { env, fetch }) as never;
}
