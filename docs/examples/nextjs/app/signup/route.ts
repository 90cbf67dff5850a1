import { Pool } from 'pg';
import { jobs, sendWelcome } from '../../lib/jobs';

const pool = new Pool({ connectionString: process.env.DATABASE_URL });

export async function POST(request: Request) {
  const { email } = await request.json();
  await jobs.transaction(pool, async (tx) => {
    await tx.query('insert into users (email) values ($1)', [email]);
    await jobs.enqueue(sendWelcome, { to: email }, { tx }); // exists only if the user does
  });
  return new Response('Check your inbox.');
}
