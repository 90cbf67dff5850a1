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
import type { LambdaExtension } from '../settings.ts';

/** Scheduler retries a wake-up for this long. After that, the hourly tick has found the work. */
const RETRIES = { MaximumEventAgeInSeconds: 3600, MaximumRetryAttempts: 8 };

export interface SchedulerOptions {
  /** The name of the schedule group for the wake-ups. */
  readonly group: string | undefined;
  /** The role with which Scheduler invokes the function that runs jobs. */
  readonly roleArn: string | undefined;
  /** A standard SQS queue for wake-ups that Scheduler could not deliver. */
  readonly deadLetterArn?: string | undefined;
}

/**
 * Wakes the function that runs jobs for delays, retries and crons, so that the database can sleep in between. Install
 * `@aws-sdk/client-scheduler`.
 *
 * @throws {LeaseholdError} `config_invalid` for an invalid option: immediately, or on first use if `options` is a function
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
      return (time, app) => createSchedule({ ...settings, functionArn }, time, app);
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
 * Each schedule is named after its time and app. The first request for a time creates it, the others get a conflict and are done.
 * After it has run, the schedule deletes itself.
 *
 * This code never reads, changes or deletes schedules, because Scheduler has no compare-and-set. If two callers moved one
 * schedule, the later time could replace the earlier one. docs/internals/hosts.md has the numbers.
 */
async function createSchedule(target: WakeTarget, time: number, app?: string): Promise<void> {
  // `at(…)` has no time zone and no fractions of a second.
  const text = new Date(time).toISOString().slice(0, 19);
  // A hash, because the name of a schedule is short and allows few characters.
  const suffix = app ? `-${createHash('sha256').update(app).digest('hex').slice(0, 16)}` : '';
  // The SDK adds a token, so its retry after a lost response creates no second schedule.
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
      Input: JSON.stringify({ leasehold: 'wake', app }),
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
