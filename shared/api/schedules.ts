/** The HTTP endpoints for schedules. See `shared/schedules/fire.ts` for an overview. */
import * as z from 'zod';

import {
  deleteSchedule,
  getAllowedSchedule,
  listSchedules,
  runSchedule,
  setSchedulePaused,
  storeSchedule,
} from '../actions/schedules.ts';
import { requireQueue, requireScope, requirePublicInDatabase } from './access.ts';
import { checkNewJob, KEY_FIELDS } from './new-job.ts';
import type { RequestedJob } from './new-job.ts';
import { operation } from './operation.ts';
import type { CallContext } from './operation.ts';
import { callValue } from '../database/call-sql.ts';
import { defined } from '../lib/collections.ts';
import { invalidRequest, LeaseholdError } from '../lib/errors.ts';
import {
  instant,
  jobId,
  named,
  nextCursor,
  pageLimit,
  SCHEDULE,
  scheduleName,
} from '../lib/fields.ts';
import { stating } from '../lib/parse.ts';
import { editScheduleRequest, scheduleRequest } from '../schedules/request.ts';
import { cronProblem, zoneProblem } from '../schedules/cron.ts';
import { slotTimes } from '../schedules/slots.ts';
import { schedule, scheduleRun, scheduleSummary } from '../schedules/schemas.ts';
import type { Schedule } from '../schedules/schemas.ts';

/** The number of upcoming run times that are returned with a schedule. */
const SHOWN_SLOTS = 5;

/** Changing these schedule fields requires the `enqueue` scope, because it is equivalent to adding a job. */
const JOB_FIELDS = [
  'type',
  'payload',
  'payload_types',
  'schema_version',
  'queue',
  'headers',
  'on_duplicate',
  ...KEY_FIELDS,
];

const schedulePage = named(
  'SchedulePage',
  z.object({
    schedules: z.array(scheduleSummary),
    next_cursor: nextCursor,
  }),
);

const runRequest = named(
  'RunScheduleRequest',
  z.strictObject(
    {
      at: instant
        .optional()
        .meta({ description: 'is a past time to run the schedule for. Default: now' }),
      id: jobId.optional().meta({ description: "is the new job's id, a version 7 UUID" }),
    },
    stating('must be an object'),
  ),
);

const params = { name: scheduleName };
const responses = { 200: { description: 'The updated schedule.', body: schedule } };
const changing = {
  access: 'operate',
  queueCheck: 'handler',
  params,
  responses,
  errors: ['not_found'],
} as const;

export const SCHEDULE_API = {
  listSchedules: operation(
    {
      route: 'GET /v1/schedules',
      summary: 'List schedules',
      description: 'Sorted by name.',
      access: 'read',
      queueCheck: 'handler',
      query: z.strictObject({ limit: pageLimit, cursor: scheduleName.optional() }),
      responses: { 200: { description: 'A page of schedules.', body: schedulePage } },
    },
    async (page, call) => ({ body: await listSchedules(call, page) }),
  ),
  getSchedule: operation(
    {
      route: 'GET /v1/schedules/:name',
      summary: 'Read a schedule',
      description: "Returns the schedule's settings and its next run times.",
      access: 'read',
      queueCheck: 'handler',
      params,
      responses: { 200: { description: 'The schedule.', body: schedule } },
      errors: ['not_found'],
    },
    async ({ name }, call) => ({
      body: withNextSlots(call, await getAllowedSchedule(call, name)),
    }),
  ),
  putSchedule: operation(
    {
      route: 'PUT /v1/schedules/:name',
      summary: 'Create or replace a schedule',
      description:
        'Send the whole schedule: fields that you leave out get their default. The request is rejected if a schedule for a different job type has this name. Check `next_slots` in the response for the next run times. A schedule adds jobs, so this also needs the scope `enqueue`.',
      access: 'operate',
      queueCheck: 'handler',
      params,
      body: scheduleRequest,
      example: SCHEDULE,
      responses,
    },
    async ({ name, ...request }, call) => {
      requireScope(call, 'enqueue');
      const checked = await checkScheduledJob(call, request);
      await requireOwnName(call, name, request.type);
      return {
        body: withNextSlots(call, await storeSchedule(call, { ...request, ...checked, name })),
      };
    },
  ),
  editSchedule: operation(
    {
      route: 'PATCH /v1/schedules/:name',
      ...changing,
      summary: 'Change a schedule',
      description:
        'Omitted fields are unchanged; null restores the default. Check `next_slots` in the response for the next run times. To change `type`, `payload`, `queue`, `headers` or a key, you also need the scope `enqueue`.',
      body: editScheduleRequest,
      example: { cron: '0 8 * * 1-5' },
    },
    async ({ name, ...edit }, call) => {
      const changesJob = JOB_FIELDS.some((field) => field in edit);
      if (changesJob) requireScope(call, 'enqueue');
      const stored = await getAllowedSchedule(call, name);
      const { cron, time_zone } = stored;
      await requirePublicInDatabase(call, stored);
      // Assume that a new payload uses the latest schema version, unless the edit specifies a version.
      const version = ['type', 'payload', 'payload_types'].some((field) => field in edit) && {
        schema_version: null,
      };
      const checked =
        changesJob && (await checkScheduledJob(call, { ...stored, ...version, ...edit }));
      // Always store both `cron` and `time_zone`, because the next run time is computed from the pair. If we stored only `cron`
      // while another request changed `time_zone`, the stored run time would be for the wrong zone.
      const times = { cron: edit.cron ?? cron, time_zone: edit.time_zone ?? time_zone };
      const edited = { ...edit, ...checked, ...times, name };
      return { body: withNextSlots(call, await storeSchedule(call, edited, { must_exist: true })) };
    },
  ),
  deleteSchedule: operation(
    {
      route: 'DELETE /v1/schedules/:name',
      ...changing,
      summary: 'Delete a schedule',
      description: 'Jobs that the schedule already added are kept.',
      responses: { 204: { description: 'The schedule is deleted.' } },
    },
    async ({ name }, call) => {
      await requirePublicInDatabase(call, await getAllowedSchedule(call, name));
      await deleteSchedule(call, { name });
      return { status: 204 };
    },
  ),
  pauseSchedule: operation(
    {
      route: 'POST /v1/schedules/:name/pause',
      ...changing,
      summary: 'Pause a schedule',
      description:
        'The schedule adds no jobs until you resume it. Runs that fall within the pause are skipped.',
    },
    async ({ name }, call) => ({
      body: withNextSlots(call, await setSchedulePaused(call, { name, paused: true })),
    }),
  ),
  resumeSchedule: operation(
    {
      route: 'POST /v1/schedules/:name/resume',
      ...changing,
      summary: 'Resume a schedule',
      description:
        'If a run was due before the pause and is still outstanding, its job is added now. A schedule that failed is retried immediately.',
    },
    async ({ name }, call) => ({
      body: withNextSlots(call, await setSchedulePaused(call, { name, paused: false })),
    }),
  ),
  runSchedule: operation(
    {
      route: 'POST /v1/schedules/:name/run',
      ...changing,
      summary: 'Run a schedule now or for a past time',
      description:
        "Adds the schedule's job, even if the schedule is paused or its previous job is unfinished. Later runs are not affected. A past time gets one job, whether this call or the schedule adds it; that is remembered for 30 days. Without `at`, each call adds a job, unless it repeats an `id`. This also needs the scope `enqueue`.",
      body: runRequest,
      bodyOptional: true,
      example: {},
      responses: { 200: { description: 'The job of this run.', body: scheduleRun } },
      errors: ['not_found', 'job_id_conflict'],
    },
    async (request, call) => {
      requireScope(call, 'enqueue');
      await call.declared?.applyOnCancel?.(call);
      return {
        body: await runSchedule(call, request, (one) => requirePublicInDatabase(call, one)),
      };
    },
  ),
};

/**
 * Validates the job that a schedule would add, and returns the fields to store with the schedule. We don't store the definition's
 * default options, because each job gets them when the schedule adds it.
 */
async function checkScheduledJob(call: CallContext, job: RequestedJob) {
  const { queue, schemaVersion, options, source } = await checkNewJob(call, job);
  await requirePublicInDatabase(call, { queue });
  if (options.unique_key !== undefined && !job.unique_key) {
    throw new LeaseholdError(
      'forbidden',
      `type: a schedule would add "${job.type}" repeatedly despite its uniqueKey. Create the schedule in the app's code.`,
    );
  }
  const defined_tags = options.tags ?? null;
  return defined({ ...source, queue, schema_version: schemaVersion, defined_tags });
}

/**
 * Adds the upcoming run times. The list is empty if the schedule is paused, or if an unsupported cron expression or time zone was
 * stored directly through SQL.
 */
function withNextSlots({ clock }: CallContext, schedule: Schedule) {
  const isKnown =
    cronProblem(schedule.cron) === undefined && zoneProblem(schedule.time_zone) === undefined;
  if (schedule.paused || !isKnown) return { ...schedule, next_slots: [] };
  const times = slotTimes(schedule.cron, schedule.time_zone);
  const slots: string[] = [];
  let slot = times.nextAfter(Math.max(clock.now(), Date.parse(schedule.decided_until)));
  while (slot !== null && slots.length < SHOWN_SLOTS) {
    slots.push(new Date(slot).toISOString());
    slot = times.nextAfter(slot);
  }
  return { ...schedule, next_slots: slots };
}

/**
 * Checks that the caller may overwrite the schedule with this name, if there is one. That schedule must be for the same job type.
 * Its queue must be covered by the caller's token, and must not be internal.
 */
async function requireOwnName(call: CallContext, name: string, type: string): Promise<void> {
  const existing: Schedule | null = await callValue(call.sql, 'get_schedule', { name });
  if (existing === null) return;
  requireQueue(call, existing.queue, 'of the schedule that has this name');
  await requirePublicInDatabase(call, existing);
  if (existing.type === type) return;
  const message =
    'is already a schedule for a different job type. Choose another name, or delete that schedule first';
  throw invalidRequest([{ path: 'name', message }]);
}
