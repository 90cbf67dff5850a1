/** A function without Leasehold that does what its event says. It shows what the emulator for Lambda enforces. */
import { setTimeout as sleep } from 'node:timers/promises';
import { InvokeCommand, LambdaClient } from '@aws-sdk/client-lambda';
import { CreateScheduleCommand, SchedulerClient } from '@aws-sdk/client-scheduler';

export interface Probe {
  /** Responds when this URL has responded. */
  readonly waitFor?: string;
  /** Logs a line soon after the response. */
  readonly logLater?: string;
  /** Invokes itself, until the chain has this length. */
  readonly chain?: number;
  /** Creates a schedule for this time, in milliseconds since 1970. */
  readonly scheduleAt?: number;
}

const lambda = new LambdaClient();
const name = process.env['AWS_LAMBDA_FUNCTION_NAME'];

export async function handler({ waitFor, logLater, chain = 1, scheduleAt }: Probe) {
  if (waitFor !== undefined) await fetch(waitFor);
  if (logLater !== undefined) void sleep(1000).then(() => process.stdout.write(`${logLater}\n`));
  if (chain > 1) {
    const Payload = JSON.stringify({ chain: chain - 1 });
    await lambda.send(new InvokeCommand({ FunctionName: name, InvocationType: 'Event', Payload }));
  }
  if (scheduleAt !== undefined) {
    const command = new CreateScheduleCommand({
      Name: 'probe',
      GroupName: 'leasehold',
      ScheduleExpression: `at(${new Date(scheduleAt).toISOString().slice(0, 19)})`,
      FlexibleTimeWindow: { Mode: 'OFF' },
      Target: {
        Arn: `arn:aws:lambda:eu-west-1:123456789012:function:${name}`,
        RoleArn: 'arn:aws:iam::123456789012:role/scheduler',
        Input: '{}',
      },
    });
    await new SchedulerClient().send(command);
  }
  return process.pid;
}
