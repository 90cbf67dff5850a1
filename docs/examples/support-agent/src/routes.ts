import { Hono } from 'hono';
import { getCookie, setCookie } from 'hono/cookie';
import type { Jobs } from 'leasehold';

import { assistant } from './agent.ts';

/** The two routes that the page calls. Each returns a watch token, and only for a job of this customer. */
export function createRoutes(jobs: Jobs) {
  const app = new Hono<{ Variables: { customer: string } }>();

  // Your sign-in goes here. This one lets everyone in, under a random name.
  app.use('/api/*', async (c, next) => {
    const customer = getCookie(c, 'customer') ?? crypto.randomUUID();
    setCookie(c, 'customer', customer, { httpOnly: true, sameSite: 'Strict' });
    c.set('customer', customer);
    await next();
  });

  app.post('/api/questions', async (c) => {
    const { question } = await c.req.json<{ question: string }>();
    const { customer } = c.var;
    const job = await jobs.enqueue(
      assistant,
      { customer, question },
      { tags: [`customer:${customer}`] },
    );
    return c.json(await jobs.watchToken(job));
  });

  // For a reload, and for a token that has expired.
  app.get('/api/questions/:id', async (c) => {
    const own = await jobs.list(assistant, { tag: `customer:${c.var.customer}` });
    const job = own.jobs.find(({ id }) => id === c.req.param('id'));
    return job ? c.json(await jobs.watchToken(job.id)) : c.notFound();
  });

  return app;
}
