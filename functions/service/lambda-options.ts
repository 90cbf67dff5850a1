import { scheduler } from '../package/aws-scheduler.ts';
import { secretsManager } from '../package/aws-secrets-manager.ts';
import { ssm } from '../package/aws-ssm.ts';
import { neonOverHttp } from '../package/neon.ts';
import { lambdaLogger } from '../platforms/aws/leasehold.ts';
import { OPTIONS } from './options.ts';

/** The standalone service's options on AWS Lambda. */
export const LAMBDA_OPTIONS = {
  ...OPTIONS,
  database: neonOverHttp,
  use: [...OPTIONS.use, scheduler(getWakeUps), secretsManager, ssm],
  // Set a logger explicitly so that all events are logged, because the stack's CloudWatch alarms count log events.
  logger: lambdaLogger,
};

/**
 * Derives the `scheduler` options from the worker function's name. The stack names the worker, the schedule group and the
 * dead-letter queue after its `Name` parameter. AWS generates the role's name, so that comes from `WAKE_ROLE_ARN`.
 */
export function getWakeUps(env: Readonly<Record<string, string | undefined>>) {
  const roleArn = env['WAKE_ROLE_ARN'];
  const name = env['LEASEHOLD_WORKER_FUNCTION']?.replace(/-worker$/, '');
  const [, partition, , , account] = roleArn?.split(':') ?? [];
  const deadLetterArn = `arn:${partition}:sqs:${env['AWS_REGION']}:${account}:${name}-dead-letters`;
  return { group: name, roleArn, deadLetterArn };
}
