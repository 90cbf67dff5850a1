/**
 * Keeps old code from running a job without one of its fields. A schema drops what it doesn't know,
 * so during a deploy or after a rollback, a handler would bill dollars as euros.
 */
import type { RegisteredJob } from '../handlers/registry.ts';
import { findUnknownFields } from '../jobs/known-fields.ts';
import type { FieldPath } from '../jobs/known-fields.ts';
import { checkPayload, readPayload } from '../jobs/payload.ts';
import type { HandlerResult } from '../leases/handler-result.ts';
import type { ClaimedJob, Store } from '../leases/store.ts';
import type { StandardSchema } from '../lib/standard-schema.ts';

/**
 * Declines a job if newer code gave its payload a field that this definition's schema doesn't read.
 *
 * @param value the output of the definition's schema for the payload
 */
export async function declineNewerField(
  definition: RegisteredJob,
  job: ClaimedJob,
  value: unknown,
  store: Pick<Store, 'isFromNewerBuild'>,
): Promise<HandlerResult | undefined> {
  const { payload, payload_types = null, origin } = job;
  const { schema, on } = definition.hookOf ?? definition;
  let unknown = definition.hookOf
    ? await parseAndFind(schema, job)
    : await findUnknownFields(schema, { payload, payload_types, value });
  if (unknown.length > 0 && origin?.event) {
    // A listener may ignore fields of its event on purpose. Only a field that the event's schema
    // lacks too is new.
    const event = on?.find(({ type }) => type === origin.event?.type);
    const listenerLacks = unknown;
    unknown = (await parseAndFind(event?.['~options'].schema, job)).filter((path) =>
      listenerLacks.some((other) => overlaps(path, other)),
    );
  }
  const [path] = unknown;
  if (path === undefined || !(await store.isFromNewerBuild?.(job.job_id))) return undefined;
  const field = path.join('.').slice(0, 200);
  const message = `Newer code added this job with the field "${field}", which the running code doesn't know. Deploy the newer code, or choose Retry anyway to run the job without the field.`;
  return { kind: 'declined', error: { code: 'unknown_field', message } };
}

async function parseAndFind(
  schema: StandardSchema | undefined,
  job: ClaimedJob,
): Promise<FieldPath[]> {
  const { payload, payload_types = null } = job;
  const checked = await checkPayload(schema, structuredClone(readPayload(job))).catch(
    () => undefined,
  );
  if (!checked?.ok) return [];
  return await findUnknownFields(schema, { payload, payload_types, value: checked.value });
}

/** Whether one path is the other, or leads into it. */
function overlaps(one: FieldPath, other: FieldPath): boolean {
  return one.every((key, at) => at >= other.length || key === other[at]);
}
