import { neon } from '@neondatabase/serverless';
import { Hono } from 'hono';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/cloudflare';
import { z } from 'zod';
export { LeaseholdTimer } from 'leasehold/cloudflare'; // wakes your Worker when a job is due

const sendWelcome = defineJob({
  type: 'email.welcome',
  schema: z.object({ to: z.email() }),
  run: (job) => console.log(`Welcome, ${job.payload.to}!`), // your mail service goes here
});
const jobs = leasehold({ jobs: [sendWelcome] });
const app = new Hono<{ Bindings: { DATABASE_URL: string } }>();

app.post('/signup', async (c) => {
  const { email } = await c.req.json<{ email: string }>();
  const sql = neon(c.env.DATABASE_URL);
  const addUser = sql`insert into users (email) values (${email})`;
  await jobs.transaction(sql, [addUser, sendWelcome.job({ to: email })]); // both or neither
  return c.text('Check your inbox.');
});

export default jobs.worker(app);
