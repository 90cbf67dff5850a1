import { createHash } from 'node:crypto';

import {
  ConflictException,
  CreateScheduleCommand,
  SchedulerClient,
} from '@aws-sdk/client-scheduler';

import { parseArguments, textSetting } from '../../../../shared/lib/settings.ts';
import { readOptions } from '../../../app/extension.ts';
import type { PartOptions } from '../../../app/extension.ts';
import { CLIENT_OPTIONS } from '../sdk.ts';
import type { LambdaExtension, WakeFields } from '../settings.ts';

/** EventBridge Scheduler retries a wake-up for up to an hour. By then, the hourly tick will have picked up the work anyway. */
const RETRIES = { MaximumEventAgeInSeconds: 3600, MaximumRetryAttempts: 8 };

export interface SchedulerOptions {
  /** The name of the schedule group in which Leasehold creates its one-time schedules. */
  readonly group: string | undefined;
  /** The ARN of the IAM role that EventBridge Scheduler assumes to invoke your worker function. */
  readonly roleArn: string | undefined;
  /** The ARN of a standard SQS queue that receives any invocations EventBridge Scheduler couldn't deliver. */
  readonly deadLetterArn?: string | undefined;
}

/**
 * Uses EventBridge Scheduler to invoke your worker function when a delayed job, retry or cron is due, so that the database can
 * sleep in between. Requires the package `@aws-sdk/client-scheduler`.
 *
 * @throws {LeaseholdError} `config_invalid` if an option is invalid. If `options` is a function, the error is thrown on first
 * use.
 * @example leasehold({ jobs, use: [scheduler((env) => ({ group: env.WAKE_GROUP, roleArn: env.WAKE_ROLE_ARN }))] });
 */
export function scheduler(options: PartOptions<SchedulerOptions>): LambdaExtension {
  const getSettings = readOptions(options, parseOptions);
  return {
    createScheduler: (env, workerFunction) => {
      const settings = getSettings(env);
      if (settings === undefined) return undefined;
      const [, partition, , , account] = settings.roleArn.split(':');
      const prefix = `arn:${partition}:lambda:${env['AWS_REGION']}:${account}:function:`;
      const functionArn = (workerFunction.startsWith('arn:') ? '' : prefix) + workerFunction;
      return (time, fields) => createSchedule({ ...settings, functionArn }, time, fields);
    },
  };
}

function parseOptions(options: SchedulerOptions) {
  const arn = textSetting(/^arn:[^:]+:[a-z0-9-]+:/, 'must be an ARN');
  return parseArguments('scheduler', options, {
    group: textSetting(/^[\w.-]{1,64}$/, 'must be the name of a schedule group'),
    roleArn: arn,
    deadLetterArn: arn.optional(),
  });
}

type WakeTarget = ReturnType<typeof parseOptions> & { readonly functionArn: string };

let client: SchedulerClient | undefined;

/**
 * Creates a one-time schedule that deletes itself after it fires. Its name is derived from the time and the app, which
 * deduplicates requests: the first one creates the schedule, and later ones get a conflict that we ignore.
 *
 * We never read, update or delete schedules, because Scheduler has no compare-and-set. If two callers updated the same schedule,
 * a later time could overwrite an earlier one. See docs/internals/hosts.md.
 */
async function createSchedule(
  target: WakeTarget,
  time: number,
  { app, alias }: WakeFields,
): Promise<void> {
  // An `at(…)` expression doesn't accept a time zone or fractional seconds.
  const text = new Date(time).toISOString().slice(0, 19);
  // Hash the app name, because schedule names have a length limit and a restricted character set.
  const suffix = app ? `-${createHash('sha256').update(app).digest('hex').slice(0, 16)}` : '';
  // The SDK adds an idempotency token, so retrying after a lost response doesn't create a second schedule.
  const command = new CreateScheduleCommand({
    Name: `wake-${text.replaceAll(/[-:]/g, '')}Z${suffix}`,
    GroupName: target.group,
    ScheduleExpression: `at(${text})`,
    ScheduleExpressionTimezone: 'UTC',
    FlexibleTimeWindow: { Mode: 'OFF' },
    ActionAfterCompletion: 'DELETE',
    Target: {
      Arn: target.functionArn,
      RoleArn: target.roleArn,
      Input: JSON.stringify({ leasehold: 'wake', app, alias, at: time }),
      DeadLetterConfig: target.deadLetterArn ? { Arn: target.deadLetterArn } : undefined,
      RetryPolicy: RETRIES,
    },
  });
  try {
    await (client ??= new SchedulerClient(CLIENT_OPTIONS)).send(command);
  } catch (error) {
    if (!(error instanceof ConflictException)) throw error;
  }
}
