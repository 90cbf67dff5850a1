import { scheduler } from '../package/aws-scheduler.ts';
import { secretsManager } from '../package/aws-secrets-manager.ts';
import { ssm } from '../package/aws-ssm.ts';
import { neonOverHttp } from '../package/neon.ts';
import { lambdaLogger } from '../platforms/aws/leasehold.ts';
import { OPTIONS } from './options.ts';

/** The options of the service on AWS Lambda. */
export const LAMBDA_OPTIONS = {
  ...OPTIONS,
  database: neonOverHttp,
  use: [...OPTIONS.use, scheduler(getWakeUps), secretsManager, ssm],
  // The alarms of the stack count events in the log.
  logger: lambdaLogger,
};

/** The stack names its worker, its schedule group and its queue after its parameter `Name`. Only AWS knows the role's name. */
export function getWakeUps(env: Readonly<Record<string, string | undefined>>) {
  const roleArn = env['WAKE_ROLE_ARN'];
  const name = env['LEASEHOLD_WORKER_FUNCTION']?.replace(/-worker$/, '');
  const [, partition, , , account] = roleArn?.split(':') ?? [];
  const deadLetterArn = `arn:${partition}:sqs:${env['AWS_REGION']}:${account}:${name}-dead-letters`;
  return { group: name, roleArn, deadLetterArn };
}
