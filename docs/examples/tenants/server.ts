import { createServer } from 'node:http';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';
import { Pool } from 'pg';
import { z } from 'zod';

/** One database, with the rows and the jobs of its tenants. */
function openShard(name: string, variable: string) {
  const connectionString = process.env[variable];
  if (!connectionString) throw new Error(`Set ${variable}.`);
  const pool = new Pool({ connectionString });

  // The job is defined here, so that its handler has the pool of its own shard.
  const sendWelcome = defineJob({
    type: 'email.welcome',
    schema: z.object({ tenant: z.string(), email: z.email() }),
    run: async ({ payload: { tenant, email } }, ctx) => {
      console.log(`Welcome to ${tenant}, ${email}!`); // your mail service goes here
      await ctx.finish(pool, async (tx) => {
        const text = 'update members set welcomed_by = $1 where tenant = $2 and email = $3';
        await tx.query(text, [name, tenant, email]);
      });
    },
  });
  const jobs = leasehold({ name, path: `/leasehold/${name}`, database: pool, jobs: [sendWelcome] });

  const signUp = (tenant: string, email: string) =>
    jobs.transaction(pool, async (tx) => {
      await tx.query('insert into members (tenant, email) values ($1, $2)', [tenant, email]);
      await jobs.enqueue(sendWelcome, { tenant, email }, { tx }); // exists only if the member does
    });
  return { jobs, signUp };
}

const eu = openShard('eu', 'DATABASE_URL_EU');
const us = openShard('us', 'DATABASE_URL_US');
// If one database is not migrated, the other app must still start.
await Promise.all([eu, us].map(({ jobs }) => jobs.start().catch(console.error)));

// A lookup and not a hash, so that a third database moves no tenant.
const shards = new Map(Object.entries({ acme: eu, initech: eu, globex: us }));

createServer((request, response) => {
  const { pathname, searchParams } = new URL(request.url!, 'http://localhost');
  if (pathname.startsWith('/leasehold/eu')) return eu.jobs.handler(request, response);
  if (pathname.startsWith('/leasehold/us')) return us.jobs.handler(request, response);

  const tenant = pathname.slice(1);
  const shard = shards.get(tenant);
  if (request.method !== 'POST' || !shard) return void response.writeHead(404).end();
  shard.signUp(tenant, searchParams.get('email') ?? '').then(
    () => response.end('Check your inbox.'),
    () => response.writeHead(500).end('That did not work.'),
  );
}).listen(Number(process.env.PORT ?? 3000), '127.0.0.1', () => console.log('listening'));
