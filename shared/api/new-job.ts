/**
 * What a caller of the API may choose about a new job, whether it adds the job itself or through a schedule.
 *
 * The keys of a definition are rules of the app, such as one bonus per user. The app's code may override them, but a caller
 * may not. That includes the indirect ways: keys belong to a queue, and none can be computed for an unknown schema version.
 * A deployment without the definition cannot compute them either, which `leasehold.definition_problem` checks.
 */
import { requirePublic, requireQueue } from './access.ts';
import type { CallContext } from './operation.ts';
import { hasKeys } from '../jobs/defined-options.ts';
import type { JobFields } from '../jobs/defined-options.ts';
import { applyDefinition, newestVersion } from '../jobs/payload.ts';
import { LeaseholdError } from '../lib/errors.ts';
import { formatJsonPath } from '../lib/json.ts';
import type { JsonPath } from '../lib/json.ts';

/** Each field, with the options of a definition that decide it. A debounce key is stored as the dedup key. */
const DECIDED_BY = {
  ordering_key: ['orderingKey', 'fairShare'],
  unique_key: ['uniqueKey'],
  dedup_key: ['dedupKey', 'debounce'],
  debounce_key: ['dedupKey', 'debounce'],
  debounce_seconds: ['debounce'],
  max_wait_seconds: ['debounce'],
} as const;

type KeyField = keyof typeof DECIDED_BY;
export const KEY_FIELDS = Object.keys(DECIDED_BY) as KeyField[];

export type RequestedJob = Parameters<typeof applyDefinition>[1] &
  Partial<Record<KeyField, unknown>> & {
    readonly type: string;
    readonly queue?: string | undefined;
  };

/**
 * Checks that the caller may add this job, and applies its definition.
 *
 * @param inside the path of the job in the request
 * @param fields the caller's options
 * @throws {LeaseholdError} `forbidden`; `invalid_request` as `applyDefinition`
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
  // From a queue that the type once had, the job would move to that of its definition.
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
  const decided = KEY_FIELDS.filter((field) => DECIDED_BY[field].some((option) => rules?.[option]));
  const checked = await applyDefinition(definition, job, inside, {
    ...fields,
    ...Object.fromEntries(decided.map((field) => [field, undefined])),
  });
  const { options } = checked;
  // The copy of a debounced job has its key in the stored form.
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
