import { onTestFinished } from 'vitest';
import { z } from 'zod';

import { leasehold } from '../../../../functions/package/node.ts';
import { defineJob } from '../../../../shared/handlers/define-job.ts';
import type { TestDatabase } from '../../../support/database.ts';
import { RecordingLog } from '../../../support/recording-log.ts';
import { NO_GRACE } from '../../../support/clock.ts';

const SUBFOLDERS = 3;

/**
 * Starts a recursive walk through the folders of one tenant. Each folder is a job that spawns its subfolders, waits for them,
 * and returns how many folders it has counted.
 *
 * @param onFolder is called at each start of a job
 */
export async function startWalk(
  db: TestDatabase,
  type: string,
  folders: number,
  onFolder = () => {},
) {
  const folder = defineJob({ type, schema: z.number(), fairShare: () => 'acme' });
  const walk = folder.implement(async ({ payload }, ctx) => {
    onFolder();
    const below = Array.from({ length: SUBFOLDERS }, (_, at) => payload * SUBFOLDERS + at + 1);
    const children = below.filter((number) => number < folders).map((number) => folder.job(number));
    if (children.length === 0) return 1;
    await ctx.spawn('subfolders', children);
    const ended = await ctx.join('subfolders');
    return ended.reduce((sum, child) => sum + Number(child.result), 1);
  });
  const jobs = leasehold({
    database: db.pool,
    logger: new RecordingLog(),
    jobs: [walk],
    ...NO_GRACE,
  });
  const running = await jobs.start();
  onTestFinished(() => running.stop());
  return { jobs, root: await jobs.enqueue(walk, 0) };
}
