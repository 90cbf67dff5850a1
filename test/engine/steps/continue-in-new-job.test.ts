/** The sample "Continue in a new job" of docs/reference/steps.md, as the page prints it. */
import { stripTypeScriptTypes } from 'node:module';
import { runInThisContext } from 'node:vm';
import { expect, test } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import type { Job } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

test(
  'a loop goes on in a new job after a day, and retention deletes the old history',
  { tags: 'slow' },
  async () => {
    const [, text = ''] =
      readIfPresent('docs/reference/steps.md')?.split('# Continue in a new job') ?? [];
    const sample = stripTypeScriptTypes(samplesOf({ text }, 'ts')[0]?.text ?? '');
    const load = runInThisContext(
      `({ defineJob, z, shop }) => { ${sample}; return importOrders; }`,
    ) as (names: object) => Job;
    const pages: number[] = [];
    const job = load({ defineJob, z, shop: { importPage: (page: number) => pages.push(page) } });
    const jobs = leasehold({
      jobs: [job],
      database: db.pool,
      logger: new RecordingLog(),
      ...NO_GRACE,
    });

    const { id } = await jobs.enqueue(job, { page: 0 });
    for (let hour = 0; hour < 26; hour += 1) {
      await jobs.runDue();
      await advanceClock(db.pool, '1 h');
    }
    expect(pages).toEqual(Array.from({ length: 26 }, (_, page) => page));

    await advanceClock(db.pool, '8 days');
    await db.select('select leasehold.retain(1000, 24)');
    expect(await db.select('select payload from leasehold.jobs')).toEqual([{ page: 24 }]);
    expect(await db.select('select id from leasehold.job_events where job_id = $1', id)).toEqual(
      [],
    );
  },
);
