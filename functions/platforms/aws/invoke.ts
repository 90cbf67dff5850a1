import { InvocationType, InvokeCommand, LambdaClient } from '@aws-sdk/client-lambda';

import { CLIENT_OPTIONS } from './sdk.ts';

const client = new LambdaClient(CLIENT_OPTIONS);

/**
 * Invokes a function asynchronously. Lambda queues the event, and retries it if the function is throttled or fails. This is in a
 * separate file so that read-only requests never load the Lambda client.
 */
export async function invokeFunction(functionName: string, event: object): Promise<void> {
  await client.send(
    new InvokeCommand({
      FunctionName: functionName,
      InvocationType: InvocationType.Event,
      Payload: new TextEncoder().encode(JSON.stringify(event)),
    }),
  );
}
