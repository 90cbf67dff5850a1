/**
 * Restricts what an API caller can set on a new job, whether the job is added directly or through a schedule.
 *
 * The keys in a job definition enforce business rules, such as one bonus per user. The app's own code can override them, but API
 * callers can't. We also block these ways of bypassing the keys:
 * - Choosing another queue, because keys are scoped to a queue.
 * - Sending an unknown schema version, for which we can't compute the keys.
 * - Calling another deployment that shares the database but doesn't have the job's definition. The database catches this case, in
 *   `leasehold.definition_problem`.
 */
import { requirePublic, requireQueue } from './access.ts';
import type { CallContext } from './operation.ts';
import { callValue } from '../database/call-sql.ts';
import { hasKeys } from '../jobs/defined-options.ts';
import type { JobFields } from '../jobs/defined-options.ts';
import { applyDefinition, checkNewPayload, newestVersion } from '../jobs/payload.ts';
import { invalidRequest, LeaseholdError } from '../lib/errors.ts';
import { formatJsonPath } from '../lib/json.ts';
import type { JsonPath } from '../lib/json.ts';

/**
 * For each request field, the options in a job definition that determine its value. `dedup_key` and `debounce_key` both list the
 * same two options, because a debounce key is stored as the job's dedup key.
 */
const DECIDED_BY = {
  ordering_key: ['orderingKey', 'fairShare'],
  unique_key: ['uniqueKey'],
  dedup_key: ['dedupKey', 'debounce'],
  debounce_key: ['dedupKey', 'debounce'],
  debounce_seconds: ['debounce'],
  max_wait_seconds: ['debounce'],
} as const;

type Job = CallContext['handlers']['jobs'][number];
type KeyField = keyof typeof DECIDED_BY;
export const KEY_FIELDS = Object.keys(DECIDED_BY) as KeyField[];

/** Returns the key fields that the job's definition computes, and that a caller can't choose. */
export function getDecidedKeys(definition: Job | undefined): KeyField[] {
  const rules = definition?.['~options'];
  return KEY_FIELDS.filter((field) => DECIDED_BY[field].some((option) => rules?.[option]));
}

export type RequestedJob = Parameters<typeof applyDefinition>[1] &
  Partial<Record<KeyField, unknown>> & {
    readonly type: string;
    readonly queue?: string | undefined;
  };

/**
 * Checks that the caller may add this job, and applies its definition.
 *
 * @param inside the job's JSON path within the request, for error messages
 * @param fields the caller's options
 * @throws {LeaseholdError} `forbidden`; `invalid_request` in the same cases as `applyDefinition`
 */
export async function checkNewJob(
  call: CallContext,
  job: RequestedJob,
  inside: JsonPath = [],
  fields: JobFields = {},
) {
  const { type } = job;
  const definition =
    call.handlers.jobs.findLast((one) => one.type === type && one.queue === job.queue) ??
    call.handlers.definition(type);
  const { queue = definition?.queue ?? type } = job;
  requireQueue(call, queue);
  // The caller may have specified a queue that this job type no longer uses. The job will then be moved to the queue in its
  // definition, so require access to that queue too.
  if (definition) requireQueue(call, definition.queue);
  requirePublic(call, { queue, type });

  const differs = (field: string) =>
    new LeaseholdError(
      'forbidden',
      `${formatJsonPath([...inside, field])}: differs from the definition of "${type}", and only the app's code can override its keys. Leave this field out.`,
    );
  const rules = definition?.['~options'];
  if (rules && hasKeys(rules)) {
    if (queue !== definition.queue) throw differs('queue');
    if ((job.schema_version ?? 1) > (newestVersion(rules) ?? 1)) throw differs('schema_version');
  }
  if (definition) await requireHandler(call, definition, queue, inside);
  const decided = getDecidedKeys(definition);
  const checked = await applyDefinition(definition, job, inside, {
    ...fields,
    ...Object.fromEntries(decided.map((field) => [field, undefined])),
  });
  if (definition) checkNewPayload(definition['~options'], checked, inside);
  const { options } = checked;
  // Also accept the debounce key in its stored form, `type:key`, which callers send when they copy a debounced job.
  const own = {
    ...options,
    ...(options.debounce_key && { dedup_key: `${type}:${options.debounce_key}` }),
  };
  const wrong = decided.find((field) => (job[field] ?? own[field]) !== own[field]);
  if (wrong !== undefined) throw differs(wrong);
  const source = {
    by_token: true,
    ...(!definition && { lacks_definition: true as const }),
  } as const;
  return { ...checked, definition, queue, source };
}

/**
 * Rejects a queue whose workers we know, and in which the type has never had a handler. Any other
 * queue may be served by a pull worker or another app.
 */
async function requireHandler(
  call: CallContext,
  { type, queue: own }: Job,
  queue: string,
  inside: JsonPath,
): Promise<void> {
  const served = call.handlers.getQueue(queue);
  if (queue === own || !served || served.find(type) || !call.handlers.getQueue(own)?.find(type))
    return;
  if (await callValue(call.sql, 'has_run_in', { type, queue })) return;
  const message = `has no handler for "${type}", so the job would never run. Use "${own}"`;
  throw invalidRequest([{ path: formatJsonPath([...inside, 'queue']), message }]);
}
