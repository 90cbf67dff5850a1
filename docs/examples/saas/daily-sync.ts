import { createServer } from 'node:http';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';
import pg from 'pg';
import { z } from 'zod';

const pool = new pg.Pool({ connectionString: process.env['DATABASE_URL'] });
await pool.query(
  'create table if not exists customers (id text primary key, synced_for timestamptz)',
);

const syncCustomer = defineJob({
  type: 'customer.sync',
  schema: z.object({ id: z.string() }),
  orderingKey: ({ id }) => id, // never two syncs of one customer at once
  run: async ({ payload, scheduledAt }) => {
    // Your call to the CRM goes here.
    await pool.query('update customers set synced_for = $2 where id = $1', [
      payload.id,
      scheduledAt,
    ]);
    console.log(`Synced ${payload.id}`);
  },
});

const jobs = leasehold({ jobs: [syncCustomer], database: pool });
await jobs.start();

function signUp(id: string, timeZone: string) {
  return jobs.transaction(pool, async (tx) => {
    await tx.query('insert into customers (id) values ($1)', [id]);
    await jobs.schedules.upsert(`sync:${id}`, syncCustomer, {
      cron: '0 6 * * *',
      timeZone,
      payload: { id },
      tx,
    });
  });
}

function leave(id: string) {
  return jobs.transaction(pool, async (tx) => {
    await tx.query('delete from customers where id = $1', [id]);
    await jobs.schedules.delete(`sync:${id}`, { tx });
  });
}

createServer(async (request, response) => {
  const { pathname, searchParams } = new URL(request.url ?? '/', 'http://localhost');
  const id = pathname.slice(1);
  try {
    if (request.method === 'PUT') {
      await signUp(id, searchParams.get('timeZone') ?? 'UTC');
      const schedule = await jobs.schedules.get(`sync:${id}`);
      response.end(schedule?.nextRunAt?.toISOString());
    } else if (request.method === 'DELETE') {
      await leave(id);
      response.end();
    } else response.writeHead(405).end();
  } catch (error) {
    response.writeHead(400).end(String(error));
  }
}).listen(Number(process.env['PORT'] ?? 3000), '127.0.0.1', () => console.log('listening'));
