/** The worker of docs/run/docker.md, started with the command of its Dockerfile, but without Docker. */
import { expect, onTestFinished, test } from 'vitest';
import { createTestDatabase } from '../../support/database.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { installRecipe, LONG, readRecipe } from './support/recipe.ts';

const JOBS = `
import { once } from 'node:events';
import { setTimeout } from 'node:timers/promises';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';

const run = async (_job, ctx) => {
  for (const name of ['first', 'second'])
    await ctx.step(name, async () => {
      const stopping = once(process, 'SIGTERM');
      console.log(name, 'begins');
      process.kill(process.pid, 'SIGTERM');
      await stopping;
      await setTimeout(100);
      console.log(name, 'ends');
    });
};
export const jobs = leasehold({ jobs: [defineJob({ type: 'work', maxAttempts: 1, run })] });`;

test(
  'on SIGTERM a worker finishes its step, and the next worker resumes the job',
  LONG,
  async () => {
    // The clock is paused, so the second worker gets the job only if the first has released it.
    const db = await createTestDatabase();
    onTestFinished(() => db.drop());
    const [, line = ''] = /^CMD (.*)/m.exec(readIfPresent('docs/run/docker.md') ?? '') ?? [];
    const [command = '', ...args] = JSON.parse(line) as string[];
    const app = await installRecipe(
      { ...readRecipe('run/docker.md').files, 'src/jobs.js': JOBS },
      [],
    );
    const env = { DATABASE_URL: db.pgUrl, NODE_ENV: 'production' };
    await db.pool.query(`select leasehold.enqueue(leasehold.new_job_id(), 'work', 'work', '{}')`);

    expect(await app.run(command, args, env)).toBe('first begins\nfirst ends\n');
    expect(await app.run(command, args, env)).toBe('second begins\nsecond ends\n');
    const { rows } = await db.pool.query(
      `select from leasehold.job_events where type = 'completed'`,
    );
    expect(rows).toHaveLength(1);
  },
);
