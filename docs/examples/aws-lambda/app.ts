import type { APIGatewayProxyEventV2 } from 'aws-lambda';
import { defineJob } from 'leasehold';
import { scheduler } from 'leasehold/aws-scheduler';
import { leasehold } from 'leasehold/lambda';
import { Pool } from 'pg';
import { z } from 'zod';

const sendWelcome = defineJob({
  type: 'email.welcome',
  schema: z.object({ to: z.email() }),
  run: (job) => console.log(`Welcome, ${job.payload.to}!`), // your mail service goes here
});
const wakeUps = scheduler((env) => ({ group: env['WAKE_GROUP'], roleArn: env['WAKE_ROLE_ARN'] }));
const jobs = leasehold({ jobs: [sendWelcome], use: [wakeUps] });
export const { api, work } = jobs; // the dashboard and the HTTP API, and the function that runs jobs

const pool = new Pool({ connectionString: process.env['DATABASE_URL'], max: 1 });
// The server may close a connection while Lambda has frozen the function. Without a listener, that ends the process.
pool.on('error', (error) => console.warn(error.message));

export async function signup(event: APIGatewayProxyEventV2) {
  const body = Buffer.from(event.body ?? '{}', event.isBase64Encoded ? 'base64' : 'utf8');
  const { email } = JSON.parse(body.toString()) as { email: string };
  await jobs.transaction(pool, async (tx) => {
    await tx.query('insert into users (email) values ($1)', [email]);
    await jobs.enqueue(sendWelcome, { to: email }, { tx }); // exists only if the user does
  });
  return { statusCode: 200, body: 'Check your inbox.' };
}
