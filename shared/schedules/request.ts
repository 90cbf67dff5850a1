/** The request schemas for schedules, shared by the HTTP API and `jobs.schedules`. */
import * as z from 'zod';

import { jobOptions } from '../jobs/schemas.ts';
import { integer, jsonWithin, named, newJobType, oneOf, queueName } from '../lib/fields.ts';
import { MAX_MISSED_SLOTS, MAX_PAYLOAD_BYTES } from '../lib/limits.ts';
import { stating } from '../lib/parse.ts';
import { CRON_RULE, cronProblem, newZoneProblem, ZONE_RULE } from './cron.ts';
import { MISSED_POLICIES, OVERLAP_POLICIES } from './slots.ts';

const DEFAULT_MISSED_LIMIT = 10;

/** A complete schedule. Omitted fields get their default values. */
export const scheduleRequest = named(
  'ScheduleRequest',
  z.strictObject(
    {
      cron: checkedText(CRON_RULE, cronProblem),
      time_zone: checkedText(ZONE_RULE, newZoneProblem),
      queue: queueName.optional(),
      type: newJobType,
      payload: jsonWithin(MAX_PAYLOAD_BYTES),
      ...nullByDefault(jobOptions),
      missed: oneOf(MISSED_POLICIES).default('latest'),
      missed_limit: integer(1, MAX_MISSED_SLOTS).default(DEFAULT_MISSED_LIMIT),
      overlap: oneOf(OVERLAP_POLICIES).default('allow'),
    },
    stating('must be an object with "cron", "time_zone", "type" and "payload"'),
  ),
);

/** A partial update to a schedule. Setting a field to null restores its default. */
export const editScheduleRequest = named(
  'EditScheduleRequest',
  z
    .strictObject(editable(scheduleRequest.shape), stating('must be an object of fields to change'))
    .refine((edit) => Object.keys(edit).length > 0, { message: 'must include a field to change' })
    .meta({ minProperties: 1 }),
);

function checkedText(rule: string, findProblem: (value: string) => string | undefined) {
  return z
    .string(stating(rule))
    .check((context) => {
      const message = findProblem(context.value);
      if (message !== undefined) {
        context.issues.push({ code: 'custom', message, input: context.value });
      }
    })
    .meta({ description: rule });
}

type Shape = Readonly<Record<string, z.ZodType>>;

type NullByDefault<Options extends Shape> = {
  [Name in keyof Options]: z.ZodDefault<z.ZodNullable<Options[Name]>>;
};

type Editable<Fields extends Shape> = {
  [Name in keyof Fields]: Fields[Name] extends z.ZodDefault<infer Inner>
    ? z.ZodOptional<z.ZodNullable<Inner>>
    : z.ZodOptional<Fields[Name]>;
};

/** Makes each option nullable and null by default. A null option falls back to the usual default for a new job. */
function nullByDefault<Options extends Shape>(options: Options): NullByDefault<Options> {
  const entries = Object.entries(options).map(([name, option]) => [
    name,
    option.nullable().default(null),
  ]);
  return Object.fromEntries(entries) as NullByDefault<Options>;
}

/** Makes each field optional. Fields that have a default also accept null, which restores that default. */
function editable<Fields extends Shape>(fields: Fields): Editable<Fields> {
  const entries = Object.entries(fields).map(([name, field]) => [
    name,
    (field instanceof z.ZodDefault ? (field.unwrap() as z.ZodType).nullable() : field).optional(),
  ]);
  return Object.fromEntries(entries) as Editable<Fields>;
}
