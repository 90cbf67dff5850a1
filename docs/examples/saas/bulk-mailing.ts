import { defineJob, PermanentError } from 'leasehold';
import { leasehold } from 'leasehold/node';
import pg from 'pg';
import { z } from 'zod';

const pool = new pg.Pool({ connectionString: process.env['DATABASE_URL'] });
await pool.query('create table if not exists bounces (address text, code text)');

const sendMail = defineJob({
  type: 'mailing.mail',
  schema: z.object({ to: z.string() }),
  maxAttempts: 3,
  backoff: { initial: '100 ms', max: '1 s' },
  run: ({ payload: { to } }) => {
    // Your mail service goes here.
    if (!to.includes('@')) throw new PermanentError('This is no address.', { code: 'bad_address' });
    if (to.endsWith('@down.example')) throw new Error('The mail server does not answer.');
  },
  onDead: async ({ payload }, error, ctx) => {
    await ctx.finish(pool, async (tx) => {
      await tx.query('insert into bounces values ($1, $2)', [payload.to, error.code]);
    });
  },
});

const sendMailing = defineJob({
  type: 'mailing.send',
  schema: z.object({ rows: z.array(z.string()).max(1000) }),
  run: async ({ payload: { rows } }, ctx) => {
    await ctx.spawn(
      'mails',
      rows.map((to) => sendMail.job({ to })),
    );
    // By default, the first dead mail would fail the mailing. We want a report of all rows.
    const mails = await ctx.join('mails', { onDeadChild: 'continue' });
    const failed = mails.flatMap((mail, index) =>
      mail.state === 'succeeded' ? [] : [{ row: index + 1, why: mail.error?.message }],
    );
    return { sent: rows.length - failed.length, failed, finishedAt: new Date() };
  },
});

const jobs = leasehold({ jobs: [sendMailing, sendMail], database: pool });
await jobs.start();

const rows = ['ada@example.com', 'bob.example.com', 'cleo@example.com', 'dan@down.example'];
const mailing = await jobs.enqueue(sendMailing, { rows });
const { sent, failed, finishedAt } = await jobs.result(mailing, { timeout: '1 min' });

for (const { row, why } of failed) console.log(`Row ${row} has failed: ${why}`);
console.log(`${sent} sent by ${finishedAt.toISOString()}`);
